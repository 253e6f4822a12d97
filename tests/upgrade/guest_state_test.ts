// A guest that a release has suspended resumes on the current code. Its RAM holds QEMU's firmware, and
// only that version of QEMU or a later one loads it, so the release writes it in each run.
import assert from "node:assert/strict";
import { boots, writeImage } from "../integration/memory/one_sector_guest.ts";
import { guestTest, Lab } from "../integration/memory/vm_fixture.ts";
import { hasTables, releases } from "./releases.ts";
import { Runtime } from "./runtimes.ts";

const ids = ["a", "b", "c"];

for (const release of releases.filter(hasTables)) {
  guestTest(`a guest that release ${release} has suspended resumes without a boot`, async () => {
    await using runtime = await Runtime.of(release);
    await using lab = await Lab.start({ root: runtime.path });
    const image = `${lab.folder}/guest.raw`;
    await writeImage(image, 2 ** 20);
    await lab.does("run", "web", `--image=${image}`, "--memory=16M");
    assert.equal(await boots(lab), 1);
    await lab.backed();

    await Promise.all(ids.map((id) => lab.take(id).child.stop()));
    await Promise.all(ids.map((id) => lab.start(id, Runtime.current.path)));
    assert.equal(await boots(lab), 1);
    await lab.backed();
  });
}
