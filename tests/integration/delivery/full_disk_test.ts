// What a disk that is full or read-only costs a node: not its start, and what needs the disk by name.
import assert from "node:assert/strict";
import { fileURLToPath } from "node:url";
import { Child, tempFolder } from "../../harness/processes.ts";
import type { Start } from "./full_disk.ts";

const program = fileURLToPath(new URL("full_disk.ts", import.meta.url));

/** Why no disk can be mounted here, or undefined. */
function mountsMissing(): string | undefined {
  if (Deno.build.os !== "linux" || Deno.uid() !== 0) return "mounting takes root on Linux";
  try {
    const { success } = new Deno.Command("unshare", { args: ["-m", "true"] }).outputSync();
    return success ? undefined : "`unshare -m` fails";
  } catch {
    return "there is no `unshare`: install util-linux";
  }
}

const missing = mountsMissing();
if (missing !== undefined) console.error(`The test of full disks cannot run here: ${missing}`);

Deno.test({
  name: "a node starts on a disk that is full or read-only, and says what it cannot keep",
  ignore: missing !== undefined && Deno.env.get("MYCNET_REQUIRE_SERVERS") !== "1",
  async fn() {
    await using folder = await tempFolder();
    const args = ["-m", Deno.execPath(), "run", "--quiet", "-A", program, folder.path];
    await using child = new Child("unshare", args);
    const how = (disk: string): Promise<Start> =>
      child.json(
        `the start on a disk that is ${disk}`,
        (it) => it.disk === disk ? it as unknown as Start : undefined,
      );
    const generations: number[] = [];
    for (const disk of ["full", "read-only"]) {
      const { generation, reasons, code, message } = await how(disk);
      generations.push(generation);
      assert.equal(code, "unavailable");
      assert.match(message!, new RegExp(`${folder.path}/nodes/a/delivery.db`));
      assert(reasons.some((it) => it.includes(`${folder.path}/nodes/a/store`)), `${reasons}`);
      assert(reasons.some((it) => it.startsWith("identity: ")), `${reasons}`);
      assert.match(
        reasons.join(),
        /secrets in \S+ are not rewritten under the state key yet: .*admin\.token/,
      );
    }
    const after = await how("neither");
    assert.deepEqual([after.code, after.reasons], [undefined, []]);
    generations.push(after.generation);
    assert(generations[0] < generations[1] && generations[1] < generations[2], `${generations}`);
  },
});
