/** examples/edge_fleet with real processes, and nftables as each device's NAT. */
import assert from "node:assert/strict";
import { logLines, TestCluster } from "../../harness/cluster.ts";
import { startInside } from "../../harness/namespaced.ts";
import { lossMissing, Namespaces } from "../../harness/namespaces.ts";
import { Child, rootPath } from "../../harness/processes.ts";
import { waitFor } from "../../harness/wait.ts";

const example = `${rootPath}examples/edge_fleet`;
const { mycnet } = JSON.parse(Deno.readTextFileSync(`${example}/node.json`));
const hubs = ["hub-1", "hub-2", "hub-3"];
const devices = ["device-1", "device-2"];
const missing = lossMissing();
if (missing !== undefined) console.log(`Skipping the tests of NAT: ${missing}`);

/** Waits for further readings, and returns the hub that has relayed the last. */
async function readings({ child }, count = 3) {
  const before = child.stdout.length;
  const relays = () =>
    child.stdout.slice(before).flatMap((it) => /, via (\S+)$/.exec(it)?.[1] ?? []);
  return (await waitFor("relayed readings", relays, (it) => it.length >= count)).at(-1);
}

/** Waits for a further reading that the other device has published. */
async function published({ child }) {
  const before = child.stdout.length;
  const lines = () => child.stdout.slice(before);
  const isPublished = (line) => /^device-2 publishes \d+$/.test(line);
  await waitFor("a published reading", lines, (it) => it.some(isPublished));
}

async function admin(network, node, path) {
  const script = `const headers = { authorization: "Bearer ${node.token}" };
    console.log(await (await fetch("${node.admin}${path}", { headers })).text());`;
  await using child = new Child(...network.inside(node.id, [Deno.execPath(), "eval", script]));
  await child.ended();
  return JSON.parse(child.stdout.join(""));
}

for (const transport of ["tls", "quic"]) {
  const name = `devices behind NAT call each other over ${transport}`;
  Deno.test({ name, ignore: missing !== undefined }, async () => {
    await using network = await Namespaces.create([...hubs, ...devices]);
    for (const id of devices) await network.putBehindNat(id);
    await using cluster = await TestCluster.create([
      ...hubs.map((id) => ({ id, type: "sclerotia" })),
      ...devices.map((id) => ({ id, type: "rhizomorph", tags: { role: "meter" } })),
    ]);
    const seeds = hubs.map((id) => `${transport}://${network.address(id)}:7000`);
    const quic = transport === "quic" && {};
    const plugins = { ...mycnet.plugins, quic, swim: {}, greeter: undefined, static: { seeds } };
    await using stack = new AsyncDisposableStack();
    const nodes = {};
    const start = async (id) => {
      const app = devices.includes(id) ? `${example}/app.ts` : undefined;
      nodes[id] = stack.use(await startInside(network, cluster, id, { plugins }, app));
    };
    for (const id of [...hubs, ...devices]) await start(id);
    const device = nodes["device-1"];

    const relay = await readings(device);
    await published(device);
    const before = device.child.stdout.length;
    await nodes[relay].child.stop();
    assert.notEqual(await readings(device), relay);
    await start(relay);
    assert.deepEqual(device.child.stdout.slice(before).filter((it) => it.includes("failed")), []);

    await network.putBehindNat("device-2");
    await readings(device, 5);
    await published(device);
    const health = async () =>
      (await admin(network, nodes["device-2"], "/api/v1/network/health")).node;
    await waitFor("a healthy device", health, (it) => it.status === "healthy");
    const ofDevices = hubs.flatMap((id) => logLines(nodes[id])).filter((it) =>
      devices.includes(it.node)
    );
    assert.ok(ofDevices.some((it) => it.transport === transport && /^10\.78\./.test(it.address)));
    const denials = Object.values(nodes).flatMap(logLines).filter((it) => it.plugin === "policy");
    // The device's admin endpoint asks the other nodes for their health, which no rule grants.
    assert.deepEqual(denials.filter((it) => it.what !== "node.views"), []);
    assert.deepEqual(ofDevices.filter((it) => it.plugin === "swim" && it.state === "dead"), []);
  });
}
