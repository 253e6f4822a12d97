import assert from "node:assert/strict";
import { addressesChanged } from "../../../core/contracts/peers.ts";
import { codeOf } from "../../../core/kernel/errors.ts";
import { FakeHost } from "../../../tests/doubles/kernel.ts";
import { AddressAdvertiser, type LocalAddress, rankedHosts } from "./address_advertiser.ts";

const lo = { name: "lo", address: "127.0.0.1" };
const docker = { name: "docker0", address: "172.17.0.1" };
const on = (name: string, ...addresses: string[]): LocalAddress[] =>
  addresses.map((address) => ({ name, address }));

Deno.test("others are told addresses that can mean this machine, never loopback or a bridge that every machine has", () => {
  const eth = on("eth0", "fe80::1", "2001:db8::7", "203.0.113.7", "10.1.2.3");
  assert.deepEqual(rankedHosts([lo, docker, ...eth]), ["10.1.2.3", "203.0.113.7", "2001:db8::7"]);
  const bridges = ["br-0123456789ab", "virbr0", "cni0", "lxcbr0", "podman1"];
  const many = bridges.map((name, at) => ({ name, address: `172.${18 + at}.0.1` }));
  assert.deepEqual(rankedHosts([...many, ...on("br0", "203.0.113.7")]), ["203.0.113.7"]);
  assert.deepEqual(rankedHosts([lo, ...on("eth0", "fd00::1", "169.254.3.4")]), ["fd00::1"]);
  assert.deepEqual(rankedHosts([lo]), ["127.0.0.1"]);
  assert.deepEqual(rankedHosts([lo, docker]), ["172.17.0.1"]);
});

Deno.test("the address by which links go comes first, and a change is told", async () => {
  const host = new FakeHost(1);
  const transport = { scheme: "tls", addresses: ["tls://0.0.0.0:7000"] };
  let interfaces = [lo, ...on("eth0", "10.0.0.5"), ...on("eth1", "192.168.1.5")];
  const here = new AddressAdvertiser({
    host,
    transports: () => [transport],
    interfaces: () => interfaces,
  });
  let told = 0;
  host.on(addressesChanged, () => void told++);
  assert.deepEqual(here.addresses, ["tls://10.0.0.5:7000", "tls://192.168.1.5:7000"]);
  assert.equal(await here.literal("0.0.0.0:7946", undefined), "10.0.0.5:7946");
  const link = (localAddress: string, peer = "b") =>
    ({
      direction: "dialled",
      connection: { localAddress },
      peer: { id: peer, type: "rhizomorph" },
    }) as const;
  here.linked(link("192.168.1.5:40123"), undefined);
  assert.deepEqual(here.addresses, ["tls://192.168.1.5:7000", "tls://10.0.0.5:7000"]);
  assert.equal(told, 1);
  here.linked(link("127.0.0.1:40124", "c"), "127.0.0.1:40124");
  assert.equal(told, 1);
  interfaces = [lo, ...on("eth0", "10.0.0.77")];
  await host.advance(5001);
  assert.deepEqual(here.addresses, ["tls://10.0.0.77:7000"]);
  assert.equal(told, 2);
  here[Symbol.dispose]();
  assert.equal(host.pendingTimers, 0);
});

Deno.test("where addresses are translated, others are believed who reached this node there, and never one alone", () => {
  const machine = on("eth0", "172.17.0.2");
  const end = (peer: string, there: string, reached = true) =>
    ({ here: "172.17.0.2", there, peer, reached }) as const;
  const own = "172.17.0.2", outside = "198.51.100.7";
  assert.deepEqual(rankedHosts(machine, [end("b", outside)]), [own, outside]);
  assert.deepEqual(rankedHosts(machine, [end("b", outside), end("b", outside)]), [own, outside]);
  assert.deepEqual(rankedHosts(machine, [end("b", outside), end("c", outside)]), [outside, own]);
  // They merely saw this node come from there, as where many share one way out.
  const came = [end("b", outside, false), end("c", outside, false)];
  assert.deepEqual(rankedHosts(machine, came), [own, outside]);
  const direct = ["d", "e"].map((it) => end(it, own));
  assert.deepEqual(
    rankedHosts(machine, [end("b", outside), end("c", outside), ...direct]),
    [own, outside],
  );
  assert.deepEqual(rankedHosts(machine, [end("b", "127.0.0.1")]), [own]);
});

Deno.test("clients have no say in where this node is, however many there are", () => {
  const here = new AddressAdvertiser({
    host: new FakeHost(1),
    transports: () => [{ scheme: "tls", addresses: ["tls://0.0.0.0:7000"] }],
    interfaces: () => [...on("eth0", "10.0.0.5"), ...on("eth1", "198.51.100.7")],
  });
  const before = here.addresses;
  for (const id of ["phone-1", "phone-2", "phone-3"]) {
    const connection = { localAddress: "198.51.100.7:7000" };
    const peer = { id, type: "hyphae" } as const;
    here.linked({ direction: "accepted", connection, peer }, "203.0.113.9:7000");
  }
  assert.deepEqual(here.addresses, before);
  here[Symbol.dispose]();
});

Deno.test("what is configured is told as it stands; gossip gets its literal address, and no loopback for the node's own name", async () => {
  const here = new AddressAdvertiser({
    host: new FakeHost(1),
    transports: () => [{ scheme: "tls", addresses: ["tls://box.example:7000"] }],
    interfaces: () => on("eth0", "10.0.0.5"),
  });
  assert.deepEqual(here.addresses, ["tls://box.example:7000"]);
  const literal = (advertised?: string, bound = "0.0.0.0:7946") => here.literal(bound, advertised);
  assert.equal(await literal("192.0.2.9:0"), "192.0.2.9:7946");
  assert.equal(await literal("[2001:db8::1]:17946"), "[2001:db8::1]:17946");
  // As where a machine's hosts file maps its own name to 127.0.1.1.
  assert.equal(await literal("localhost:0"), "10.0.0.5:7946");
  assert.equal(await literal("no-such-host.invalid:0"), "10.0.0.5:7946");
  assert.equal(await literal(undefined, "127.0.0.1:7946"), "127.0.0.1:7946");
  const invalid = (error: unknown) => codeOf(error) === "address_invalid";
  await assert.rejects(literal("0.0.0.0:7946"), invalid);
  here[Symbol.dispose]();
});

Deno.test("a listed address on which nothing listens is reported once", () => {
  const warned = [];
  using here = new AddressAdvertiser({
    host: { log: { warn: (_message, fields) => warned.push(fields.addresses) } },
    transports: () => [{ scheme: "tls", addresses: ["tls://10.0.0.5:7000"] }],
    interfaces: () => [],
    listed: () => ["10.0.0.5", "10.1.0.5", "tls://10.2.0.5:7000"],
  });
  for (const _ of [1, 2]) {
    assert.deepEqual(here.addresses, ["tls://10.2.0.5:7000", "tls://10.0.0.5:7000"]);
  }
  assert.deepEqual(warned, ["10.1.0.5"]);
});

Deno.test("the listed networks are advertised after advertiseAddress, with the bound port", () => {
  const bound = { host: "0.0.0.0", port: 7000 };
  using here = new AddressAdvertiser({
    transports: () => [{ scheme: "tls", addresses: ["tls://a.example:443"], bound }],
    listed: () => ["10.0.0.5", "10.1.0.5"],
  });
  assert.deepEqual(here.addresses, [
    "tls://a.example:443",
    "tls://10.0.0.5:7000",
    "tls://10.1.0.5:7000",
  ]);
});
