// A guest of one sector, through upgrades, stops and losses of its hosts.
import assert from "node:assert/strict";
import { ask } from "../../harness/cluster.ts";
import { tempFolder } from "../../harness/processes.ts";
import { waitFor } from "../../harness/wait.ts";
import { boots, writeImage } from "./one_sector_guest.ts";
import { guestTest, guestWait, Lab, step } from "./vm_fixture.ts";

const ids = ["a", "b", "c"];
const diskBytes = 512 * 2 ** 20;
const usualQemu = 'exec qemu-system-x86_64 "$@"';
const otherBuild = `${usualQemu} -global virtio-net-pci.vectors=8`;
const newerQemu = `[ "$1" = -version ] && exec echo 99.1.0; ${usualQemu}`;

async function macAddress(lab: Lab): Promise<string> {
  const { guest } = await lab.status("the guest", Boolean);
  return /mac=[\w:]+/.exec(await Deno.readTextFile(`/proc/${guest!.pid}/cmdline`))![0];
}

async function healthSays(lab: Lab, id: string, text: RegExp): Promise<void> {
  const read = async () => (await ask(lab.nodes.get(id)!, "/api/v1/network/health")).text();
  await waitFor(`${text}`, read, (it) => text.test(it), guestWait);
}

guestTest("a guest outlives changes of its hosts", async (t) => {
  await using folder = await tempFolder();
  const install = (id: string, script: string) =>
    Deno.writeTextFileSync(`${folder.path}/${id}`, `#!/bin/sh\n${script}\n`, { mode: 0o700 });
  for (const id of ids) install(id, id === "b" ? otherBuild : usualQemu);
  const plugins = ids.map((
    id,
  ) => [id, { vm: { accelerator: "tcg", qemu: `${folder.path}/${id}` } }]);
  await using lab = await Lab.start({ plugins: Object.fromEntries(plugins) });
  await writeImage(`${folder.path}/guest.raw`, diskBytes);
  await lab.does("run", "web", `--image=${folder.path}/guest.raw`, "--memory=16M", "--backup=b");
  const mac = await macAddress(lab);

  await step(t, "its disk is not the node's memory", async () => {
    const status = await Deno.readTextFile(`/proc/${lab.nodes.get("a")!.child.pid}/status`);
    assert.ok(1024 * Number(/RssFile:\s*(\d+)/.exec(status)![1]) < diskBytes / 2);
  });
  await step(t, "a node that cannot load it is no backup, and no target", async () => {
    assert.equal((await lab.backed()).backup, "c");
    assert.match((await lab.vm("migrate", "web", "--to=b")).err, /QEMU cannot load "web"/);
    assert.equal(await boots(lab), 1);
  });
  await step(t, "it moves to a newer QEMU, and waits for a second one", async () => {
    install("b", newerQemu);
    await lab.does("migrate", "web", "--to=b");
    await healthSays(lab, "b", /needs QEMU 99.1 or newer/);
    for (const id of ["a", "c"]) install(id, newerQemu);
    await lab.backed();
  });
  await step(t, "it is suspended with the cluster", async () => {
    await Promise.all(ids.map((id) => lab.take(id).child.stop()));
    await Promise.all(ids.map((id) => lab.start(id)));
    assert.equal(await boots(lab), 1);
    assert.match((await lab.vm("start", "web")).err, /already running/);
  });
  await step(t, "after a power failure, it boots from its backup's disk", async () => {
    const { primary } = await lab.backed();
    for (const { child } of lab.nodes.values()) await child.freeze();
    await Promise.all(ids.map((id) => lab.take(id).child.kill()));
    await Promise.all(ids.filter((it) => it !== primary).map((id) => lab.start(id)));
    await waitFor("a quorum", () => lab.vm("list"), (it) => it.code === 0);
    assert.match((await lab.vm("start", "web")).err, /may still be running or suspended/);
    await lab.does("start", "web", "--force");
    assert.equal(await boots(lab), 2);
    await lab.start(primary);
    await lab.agreed();
  });
  await step(t, "it starts after a stop, until its disks are removed", async () => {
    await lab.does("stop", "web", "--force");
    const { inactive, primary } = JSON.parse(await lab.does("list", "--json")).vms[0];
    assert.equal(inactive, "stopped");
    const again = await lab.vm("run", "web", `--image=${folder.path}/guest.raw`, "--memory=16M");
    assert.match(again.err, /already exists.*vm start web/s);
    const left = await lab.mycnet("leave", primary);
    assert.match(left.err, /has the disk of virtual machine "web"/);
    const removal = await lab.mycnet("remove", primary);
    assert.match(removal.err, /has the disk of virtual machine "web"/);
    await lab.does("start", "web");
    assert.equal(await boots(lab), 3);
    assert.equal(await macAddress(lab), mac);
    assert.match((await lab.vm("remove", "web", "--yes")).err, /has not been stopped/);
    await lab.does("stop", "web", "--force");
    await lab.does("remove", "web", "--yes");
    assert.match((await lab.vm("start", "web", "--force")).err, /no reachable node has a disk/);
    assert.deepEqual(JSON.parse(await lab.does("list", "--json")).vms, []);
  });
});
