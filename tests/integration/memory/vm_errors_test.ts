// What `mycnet vm` refuses, and how it recovers. No guest boots here.
import assert from "node:assert/strict";
import { existsSync } from "node:fs";
import { ask } from "../../harness/cluster.ts";
import { rootPath, tempFolder } from "../../harness/processes.ts";
import { waitFor } from "../../harness/wait.ts";
import { guestTest, Lab, run, step } from "./vm_fixture.ts";

guestTest("what cannot be done with a virtual machine is said", async (t) => {
  await using lab = await Lab.start({
    plugins: { b: { vm: { qemu: "no-qemu" } }, c: { vm: false } },
  });
  const image = `${lab.folder}/blank.qcow2`;
  await run("qemu-img", "create", "-fqcow2", image, "1M");
  const web = ["run", "web", "--image", image];
  const fails = async (message: RegExp, ...args: string[]) => {
    const { code, out, err } = await lab.vm(...args);
    assert.match(out + err, message);
    assert.notEqual(code, 0);
  };

  await step(t, "wrong options", async () => {
    await fails(/image: required unless kernel is set/, "run", "web");
    await fails(/name: must be 1 to 63/, "run", "../web", "--image", image);
    await fails(/No such file.*nothing\.qcow2/, "run", "web", "--image=nothing.qcow2");
    await fails(/kernel: No such file/, "run", "web", "--kernel=nothing");
    await fails(/qemu.*(kernel|ELF)/, "run", "web", "--kernel", `${rootPath}.gitignore`);
    await fails(/memory: must be a whole number with M or G/, ...web, "--memory=1000");
    await fails(/memory: must be at least 16M/, ...web, "--memory=3M");
    await fails(/memory: cannot allocate/, ...web, "--memory=99999G");
    await fails(/publish.0: must be/, ...web, "--publish=80:80,guestfwd");
    await fails(/migrate/, "migrat", "web");
    await fails(/vm status: expected <name>/, "status");
  });
  const secret = `${lab.folder}/secret`;
  await Deno.writeTextFile(secret, "secret".repeat(512));
  const made = async (name: string, ...options: string[]) => {
    await run("qemu-img", "create", ...options, `${lab.folder}/${name}`, "1M");
    return ["run", name.replace(".", "-"), "--memory=16M", `--image=${lab.folder}/${name}`];
  };
  const overlay = ["-fqcow2", "-Fraw", "-b", secret];
  await t.step("an image cannot bring other files of the node into its guest", async () => {
    await fails(/image: .*an external file/, ...await made("overlay.qcow2", ...overlay));
    const split = await made("split.img", "-fqcow2", `-odata_file=${secret}.data`);
    await fails(/image: .*an external file/, ...split);
    await fails(/image: .*neither/, ...await made("flat.vmdk", "-fvmdk"));
    await fails(/image: .*is not a file/, "run", "web", "--image=/dev/null");
  });
  await t.step("nor can a guest that writes such a header to its own disk", async () => {
    await lab.does(...await made("left.raw", ...overlay));
    const { disk } = JSON.parse(await lab.does("stop", "left-raw", "--force", "--json"));
    const text = await Deno.readTextFile(disk);
    await Deno.remove(disk);
    assert.equal(text.slice(0, 3), "QFI");
  });
  await t.step("a disk that is too large is refused before it fills the file system", async () => {
    await run("qemu-img", "create", "-fqcow2", `${image}.huge`, "1P");
    await fails(
      /image: cannot allocate.*can spare/,
      "run",
      "huge",
      "--memory=16M",
      `--image=${image}.huge`,
    );
  });
  await step(t, "the right ones are in the description of the endpoint", async () => {
    const { components } = await (await ask(lab.nodes.get("a")!, "/openapi.json")).json();
    assert.ok(components.schemas.post_vms.properties.bridge);
  });
  await step(t, "no node can be the backup", async () => {
    assert.match(await lab.does(...web, "--memory=16M"), /no backup: .*cannot run \S*no-qemu/);
    await fails(/"web" already/, ...web, "--memory=16M");
    await fails(/unknown virtual machine "wep".*web/, "status", "wep");
    await fails(/no backup/, "migrate", "web");
    await fails(/no backup/, "failover", "web");
    await fails(/cannot run \S*no-qemu/, "migrate", "web", "--to=b");
  });
  await step(t, "QEMU dies without a backup", async () => {
    const { guest } = await lab.status("a guest", (it) => it.guest!.state === "running");
    Deno.kill(guest!.pid!, "SIGKILL");
    await lab.status("the failure", (it) => it.guest!.state === "failed");
    await fails(/failed/, "status", "web");
    await lab.does("stop", "web");
    const left = await Array.fromAsync(Deno.readDir(`${lab.folder}/.mycnet/nodes/a/vms`));
    assert.deepEqual(left.map((it) => it.name).filter((it) => !it.endsWith(".json")), [
      guest!.disk!.split("/").at(-1),
    ]);
  });
  await step(t, "the node lacks the plugin", async () => {
    for (const id of ["a", "b"]) lab.take(id);
    await fails(/Add "vm"/, "list");
  });
});

guestTest("a node that is killed while QEMU starts clears up when it is back", async () => {
  await using folder = await tempFolder();
  const qemu = `${folder.path}/qemu`;
  const script = '[ "$1" != -name ] && exit; echo "$@" >"$0.new"; mv "$0.new" "$0.options"';
  await Deno.writeTextFile(qemu, `#!/bin/sh\n${script}; exec sleep 600`, { mode: 0o700 });
  await using lab = await Lab.start({ plugins: { a: { vm: { qemu } } } });
  const starting = lab.vm("run", "web", "--memory=16M", "--image", qemu);
  await waitFor("QEMU", () => existsSync(`${qemu}.options`));
  await lab.take("a").child.kill();
  await starting;
  await lab.start("a");
  const [, sockets] = /unix:(\S+)\/monitor/.exec(await Deno.readTextFile(`${qemu}.options`))!;
  assert.ok(!existsSync(sockets));
  assert.deepEqual([...Deno.readDirSync(`${lab.folder}/.mycnet/nodes/a/vms`)], []);
});
