// A guest moves between nodes of the previous release and of this one. Only its firmware runs.
import assert from "node:assert/strict";
import { waitFor } from "../harness/wait.ts";
import { guestTest, Lab } from "../integration/memory/vm_fixture.ts";
import { previousRelease } from "./releases.ts";
import { Runtime } from "./runtimes.ts";

guestTest("a guest of the previous release migrates to this one, and back", async () => {
  await using release = await Runtime.of(previousRelease);
  await using lab = await Lab.start({ root: release.path });
  await lab.take("b").child.stop();
  await lab.start("b", Runtime.current.path);
  await lab.agreed();
  const image = `${lab.folder}/blank.raw`;
  await Deno.writeFile(image, new Uint8Array(2 ** 20));
  await lab.does("run", "web", `--image=${image}`, "--memory=16M", "--backup=b");
  const files = () => Array.fromAsync(Deno.readDir(`${lab.folder}/.mycnet/nodes/b/vms`));
  await waitFor("a kept disk", files, (all) => all.some((it) => it.name.endsWith(".raw")));
  for (const to of ["b", "c"]) {
    await lab.does("migrate", "web", `--to=${to}`);
    const { primary, guest } = await lab.backed();
    assert.deepEqual([primary, guest!.state], [to, "running"]);
  }
});

guestTest(
  "guests whose disks release 7 has left get a record, one after another",
  async () => {
    await using release = await Runtime.of(7);
    await using lab = await Lab.start({ root: release.path });
    const image = `${lab.folder}/blank.raw`;
    await Deno.writeFile(image, new Uint8Array(2 ** 20));
    for (const memory of ["16M", "32M"]) {
      await lab.does("run", "web", `--image=${image}`, `--memory=${memory}`);
      await lab.does("stop", "web", "--force");
    }
    const ids = ["a", "b", "c"];
    await Promise.all(ids.map((id) => lab.take(id).child.stop()));
    await Promise.all(ids.map((id) => lab.start(id, Runtime.current.path)));
    await lab.agreed();
    const listed = async () => JSON.parse(await lab.does("list", "--json")).vms[0];
    await waitFor("the later guest", listed, (it) => it?.memoryBytes === 32 * 2 ** 20);
    await lab.does("remove", "web", "--yes");
    await lab.does("start", "web");
    assert.equal((await listed()).memoryBytes, 16 * 2 ** 20);
  },
);
