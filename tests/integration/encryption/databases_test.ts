// The databases of a node that has only the permissions of `deno task node` and the Dockerfile.
import assert from "node:assert/strict";
import { Buffer } from "node:buffer";
import { createHost } from "../../../core/kernel/real_host.ts";
import { initCluster } from "../../../plugins/cluster/identity/authority.ts";
import { rootPath, startDeno, tempFolder } from "../../harness/processes.ts";
import { stateFiles } from "../../upgrade/state_fixtures.ts";
import { nodePermissions } from "./permissions.ts";

Deno.test("a state key that is turned on later leaves no plaintext in a database", async () => {
  await using folder = await tempFolder();
  const stateDir = folder.path;
  await initCluster({ stateDir, nodes: [{ id: "a" }], host: createHost() });
  const run = async (action: string, key: string) => {
    const program = `${rootPath}tests/integration/encryption/sessions_program.ts`;
    await using child = startDeno(["run", ...nodePermissions, program, stateDir, action], {
      env: { MYCNET_STATE_KEY: key },
    });
    assert((await child.ended()).success, child.stderr.join("\n"));
  };
  const readable = async () =>
    (await stateFiles(stateDir))
      .filter((it) =>
        Buffer.from(Deno.readFileSync(`${stateDir}/${it}`)).includes("plaintext marker")
      );
  await run("write", "");
  const before = await readable();
  for (const name of ["sessions.db", "delivery.db"]) {
    assert(before.includes(`nodes/a/${name}`), name);
  }

  await run("read", new Uint8Array(32).fill(1).toBase64());
  assert.deepEqual(await readable(), []);
});

Deno.test("with a state key, no file has a value of an index or a history", async () => {
  const [oldKey, newKey] = [1, 2].map((it) => new Uint8Array(32).fill(it).toBase64());
  const run = async (stateDir: string, name: string, key: string) => {
    const program = `${rootPath}tests/integration/encryption/indexes_program.ts`;
    await using child = startDeno(["run", ...nodePermissions, program, stateDir, name], {
      env: { MYCNET_STATE_KEY: key },
    });
    assert((await child.ended()).success, child.stderr.join("\n"));
    return child.stdout.find((it) => it.startsWith("found"));
  };
  const filesWith = async (stateDir: string, text: string) =>
    (await stateFiles(stateDir))
      .filter((it) => Buffer.from(Deno.readFileSync(`${stateDir}/${it}`)).includes(text));

  // Without a key, the search finds the values.
  await using plain = await tempFolder();
  await initCluster({ stateDir: plain.path, nodes: [{ id: "a" }], host: createHost() });
  await run(plain.path, "first", "");
  assert.notDeepEqual(await filesWith(plain.path, "hidden-"), []);

  await using folder = await tempFolder();
  await initCluster({ stateDir: folder.path, nodes: [{ id: "a" }], host: createHost() });
  const keys = {
    first: oldKey,
    restart: oldKey,
    rotation: `${newKey}\n${oldKey}`,
    rotated: newKey,
  };
  let count = 0;
  for (const [name, key] of Object.entries(keys)) {
    count += 100;
    assert.equal(await run(folder.path, name, key), `found first-7 ${count} ${count}`);
    assert.deepEqual(await filesWith(folder.path, "hidden-"), [], name);
  }
  // The keys of rows are readable, so a value in one would have been found.
  assert((await filesWith(folder.path, "first-")).includes("nodes/a/sessions.db"));
  await run(folder.path, "ordered", newKey);
});
