/**
 * A guest on a bridge, watched from outside over connections that must never break, while all that
 * can fail does. vm_bridge_test.ts runs this in a network namespace.
 */
import assert from "node:assert/strict";
import type { VmStatus } from "../../../core/contracts/vm.ts";
import { ask } from "../../harness/cluster.ts";
import { waitFor } from "../../harness/wait.ts";
import { assertUnbroken, chain, guestFolder, Lab, run, Shell, step } from "./vm_fixture.ts";

/** Writes the time to the disk and reads it back later, past the cache: disk and memory must agree. */
const diskLoop = `while :; do
  now=$EPOCHREALTIME
  echo $now | dd of=/dev/vda bs=4096 seek=7000 conv=sync oflag=direct 2>/dev/null
  read -t 0.2
  dd if=/dev/vda of=block bs=4096 skip=7000 count=1 iflag=direct 2>/dev/null
  read found <block
  [ $found = $now ] && echo same || echo "$found is not $now"
done`;

const isGone = (pid: number) =>
  Deno.readTextFile(`/proc/${pid}/stat`).then((it) => it.includes(") Z "), () => true);

/** Each ends with another primary, or the same with a new backup. */
const blows: Readonly<Record<string, (lab: Lab, before: VmStatus) => Promise<unknown>>> = {
  "QEMU is killed": (lab, { guest, epoch }) => {
    Deno.kill(guest!.pid!, "SIGKILL");
    return lab.backed(epoch);
  },
  "the primary is killed, and its QEMU dies with it": async (lab, { guest, primary, epoch }) => {
    await lab.take(primary).child.kill();
    await waitFor("the end of QEMU", () => isGone(guest!.pid!));
    await lab.backed(epoch);
    await lab.start(primary);
  },
  "the primary stands still while its guest runs on": async (lab, { guest, primary, epoch }) => {
    const node = lab.take(primary);
    await node.child.freeze();
    await lab.backed(epoch);
    assert.ok(!await isGone(guest!.pid!));
    node.child.thaw();
    await waitFor("the end of the second guest", () => isGone(guest!.pid!));
    lab.nodes.set(primary, node);
  },
  "a failover is ordered": async (lab, { backup }) => {
    assert.equal(JSON.parse(await lab.does("failover", "web", "--json")).primary, backup);
  },
  "it migrates to a node that is not its backup": async (lab, { primary, backup }) => {
    const to = lab.nodes.keys().find((it) => it !== primary && it !== backup)!;
    assert.equal(JSON.parse(await lab.does("migrate", "web", "--to", to, "--json")).primary, to);
  },
  "the backup is killed": async (lab, { backup, epoch }) => {
    await lab.take(backup!).child.kill();
    assert.equal((await lab.backed()).epoch, epoch);
    await lab.start(backup!);
  },
  "all nodes are stopped": async (lab, { epoch }) => {
    const ids = [...lab.nodes.keys()];
    await Promise.all(ids.map((id) => lab.take(id).child.stop()));
    await Promise.all(ids.map((id) => lab.start(id)));
    await lab.backed(epoch);
  },
  "the primary is stopped": async (lab, { primary, epoch }) => {
    assert.ok((await lab.take(primary).child.stop()).success);
    await lab.backed(epoch);
    await lab.start(primary);
  },
};

/** One of each; or, with MYCNET_VM_FAILOVERS, so many of the two that restart no node. */
const length = Number(Deno.env.get("MYCNET_VM_FAILOVERS") ?? 0);
const dealt = length === 0
  ? Object.keys(blows)
  : Array.from({ length }, (_, at) => at % 2 === 0 ? "QEMU is killed" : "a failover is ordered");

Deno.test("connections, console and disk show no gap and no repetition", async (t) => {
  await using lab = await Lab.start({ silenceTimeout: "8s" });
  const image = `${await guestFolder()}/disk.qcow2`;
  assert.match(
    (await lab.vm("run", "web", "--image", image, "--memory=16M", "--bridge=br9")).err,
    /br9 is not a bridge/,
  );
  await lab.does("run", "web", "--image", image, "--memory", "128M", "--bridge", "br0");
  await lab.booted();
  const ports = JSON.parse(await run("ip", "-json", "link", "show", "master", "br0"));
  assert.deepEqual(
    ports.map((it) => it.mtu),
    [9000, 9000],
    "the uplink, and only the primary's tap",
  );
  await using network = await Shell.run(chain(0.01));
  await using disk = await Shell.run(diskLoop);
  await using _serial = await Shell.run(`${chain(0.05)} >/dev/ttyS0`);
  let serial = "";
  const readConsole = async ({ primary }: VmStatus) => {
    const path = `/api/v1/vms/web/console?offset=${serial.length}`;
    serial += await (await ask(lab.nodes.get(primary)!, path)).text();
  };
  for (const name of dealt) {
    await step(t, name, async () => {
      await lab.agreed();
      const before = await lab.backed();
      await readConsole(before);
      await blows[name](lab, before);
      await Promise.all([network.more(10), disk.more(1)]);
      assertUnbroken(network.lines);
      assert.deepEqual(new Set(disk.lines), new Set(["same"]));
    });
  }
  await readConsole(await lab.backed());
  assertUnbroken(serial.split("\r\n").slice(0, -1).filter((it) => it.startsWith("link")));
});
