/** `mycnet vm` with Debian's QEMU and a real guest. */
import assert from "node:assert/strict";
import { ask } from "../../harness/cluster.ts";
import { freePort } from "../../harness/ports.ts";
import { waitFor } from "../../harness/wait.ts";
import {
  guestFolder,
  guestTest,
  guestWait,
  kernelOptions,
  Lab,
  Shell,
  step,
} from "./vm_fixture.ts";

guestTest("a guest lives its life on nodes without privileges", async (t) => {
  await using lab = await Lab.start({
    mayMakeTaps: false,
    plugins: { b: { vm: { accelerator: "tcg", ptrace: false } } },
  });
  const folder = await guestFolder();
  const port = freePort();
  const boot = await kernelOptions();
  const start = (image: string, ...more: string[]) =>
    lab.does(
      "run",
      "web",
      "--image",
      image,
      ...boot,
      "--memory=128M",
      `--publish=${port}:23`,
      ...more,
    );
  const readDisk = "dd if=/dev/vda bs=4096 skip=7000 count=1 2>/dev/null | head -n 1";
  let disk = "";

  await step(t, "it has the user network in place of a tap, and is told so", async () => {
    const said = await start(`${folder}/disk.qcow2`, "--backup=b", "--bridge=br0");
    assert.match(said, /Not attached to br0.*CAP_NET_ADMIN[^]*connections break/);
    assert.match(await lab.does("list"), /web +running +128M +a +b/);
    await lab.booted();
  });
  await step(t, "it moves by way of a node that compares pages, and its port follows", async () => {
    assert.match(await lab.does("migrate", "web"), /compares all guest memory/);
    await lab.backed();
    await Shell.answer(
      "echo kept | tee word | dd of=/dev/vda bs=4096 seek=7000 conv=fsync; echo",
      port,
    );
    await lab.does("failover", "web");
    assert.equal(await Shell.answer("cat word", port), "kept");
  });
  for (const [command, role] of [["drain", "primary"], ["leave", "backup"]] as const) {
    await step(t, `a ${command} of its ${role} moves that copy`, async () => {
      const id = (await lab.backed())[role]!;
      const { child } = lab.take(id);
      const { code, out, err } = await lab.mycnet(command, id);
      assert.equal(code, 0, `${out}${err}`);
      if (command === "leave") assert.ok(lab.nodes.has((await lab.status("it", Boolean)).backup!));
      await lab.status(
        "the move",
        (it) => [it.primary, it.backup].every((it) => lab.nodes.has(it!)),
      );
      assert.equal(await Shell.answer("cat word", port), "kept");
      await (command === "drain" ? child.stop() : child.ended());
      await lab.start(id);
      await lab.agreed();
    });
  }
  await step(t, "it reboots at a node that has taken it over", async () => {
    await using _shell = await Shell.run("reboot -f", port);
    await lab.booted(2);
    assert.equal(await Shell.answer(readDisk, port), "kept");
  });
  await step(
    t,
    "it shuts down when asked, and starts again from the disk that it left",
    async () => {
      ({ disk } = JSON.parse(await lab.does("stop", "web", "--json")));
      assert.match(await lab.does("list"), /web +stopped/);
      await Deno.truncate(disk, 192 << 20);
      await start(disk);
      await lab.booted();
      assert.equal(await Shell.answer(readDisk, port), "kept");
    },
  );
  await step(t, "it waits when it floods its disk and the backup does not keep up", async () => {
    const { backup, guest } = await lab.backed();
    await using shell = await Shell.run("yes | head -c 1048576 >block; echo", port);
    await shell.more(1);
    using file = await Deno.open(guest!.disk!);
    const isAllWritten = () => {
      const last = new Uint8Array(1);
      file.seekSync(-1, Deno.SeekMode.End);
      file.readSync(last);
      return last[0] !== 0;
    };
    const { pid } = lab.nodes.get(backup!)!.child;
    Deno.kill(pid, "SIGSTOP");
    try {
      const write = "dd if=block of=/dev/vda bs=1M seek=$at oflag=direct 2>/dev/null";
      await shell.type(`for at in $(seq 32 191); do ${write}; done; echo`);
      const waits = async () => /writes faster/.test((await lab.vm("status", "web")).out);
      await waitFor("the flood", async () => isAllWritten() || await waits(), Boolean, guestWait);
      assert.ok(!isAllWritten());
    } finally {
      Deno.kill(pid, "SIGCONT");
    }
    await shell.more(1);
    assert.ok(isAllWritten());
  });
  await step(t, "a crash of its own is no failover, and its last words are kept", async () => {
    const { epoch } = await lab.backed();
    await using _shell = await Shell.run("echo c >/proc/sysrq-trigger", port);
    assert.equal(
      (await lab.status("the crash", (it) => it.guest!.state === "crashed")).epoch,
      epoch,
    );
    const { code, out } = await lab.vm("failover", "web");
    assert.equal(code, 1);
    assert.match(out, /crashed[^]*kernel panicked/);
    assert.match(await lab.does("console", "web"), /Kernel panic/);
  });
  await step(t, "a crashed guest degrades health until it is started", async () => {
    const { primary } = await lab.backed();
    const health = async () =>
      (await ask(lab.nodes.get(primary)!, "/api/v1/network/health")).text();
    await waitFor("bad health", health, (it) => it.includes("has crashed"));
    assert.match(await lab.does("start", "web"), /web +running +128M/);
    await waitFor("good health", health, (it) => !it.includes("has crashed"));
  });
});
