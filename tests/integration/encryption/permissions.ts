/** The permissions that a node has in production. Some of SQLite works only with more. */
import assert from "node:assert/strict";
import { rootPath } from "../../harness/processes.ts";

const flagsIn = (text: string): string[] => text.match(/--allow-[a-z]+/g)!;
const read = (path: string): string => Deno.readTextFileSync(rootPath + path);

/** The flags of `deno task node`, which are also those of the Dockerfile. */
export const nodePermissions: readonly string[] = flagsIn(
  JSON.parse(read("deno.json")).tasks.node.command,
);

assert.deepEqual(
  flagsIn(/^ENTRYPOINT .*/m.exec(read("examples/deploy/Dockerfile"))![0]),
  nodePermissions,
);
