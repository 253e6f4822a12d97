import assert from "node:assert/strict";
import { createSocket } from "node:dgram";
import { createServer, type Socket } from "node:net";
import { createHost } from "../../core/kernel/real_host.ts";
import { parseHostPort } from "../../core/kit/address.ts";
import {
  addressesOf,
  discoveryServerTests,
  hastyHost,
  serverTest,
  untilHealth,
  untilListed,
} from "../../tests/conformance/discovery.ts";
import { dnsmasqMissing, NameServer } from "../../tests/harness/dnsmasq.ts";
import { freePort } from "../../tests/harness/ports.ts";
import { clusterTest } from "../../tests/harness/leaks.ts";
import { startPlugin } from "../../tests/harness/start_plugin.ts";
import dns from "./dns.ts";
import { ask, parseResolvConf, qualifiedNames, searchDomains } from "./dns/resolver.ts";

const missing = dnsmasqMissing();
const subject = { name: "dns", missing };

discoveryServerTests({
  ...subject,
  plugin: dns,
  start: () => NameServer.start(),
  registers: false,
});

serverTest(subject, "follows SRV records to their hosts, best priority first", async () => {
  const service = "_mycnet._tcp.nodes.test";
  await using server = await NameServer.start([
    `--srv-host=${service},late.nodes.test,7003,20,0`,
    `--srv-host=${service},a.nodes.test,7001,10,5`,
  ]);
  await server.host("127.0.0.2 a.nodes.test\n127.0.0.3 late.nodes.test\n");
  const config = { ...server.config, name: service };
  await using found = await startPlugin(dns, { config, host: hastyHost() });
  await untilListed(found.value, "127.0.0.2:7001 127.0.0.3:7003");
  const nodes = await found.value.discover(new AbortController().signal);
  assert.deepEqual(nodes[0], { addresses: ["127.0.0.2:7001"] });
  await server.host("127.0.0.4 a.nodes.test\n::1 a.nodes.test\n127.0.0.3 late.nodes.test\n");
  await untilListed(found.value, "127.0.0.3:7003 127.0.0.4:7001 [::1]:7001");
});

serverTest(subject, "asks by TCP for a thousand addresses, which no packet holds", async () => {
  await using server = await NameServer.start();
  const all = Array.from({ length: 1000 }, (_, i) => `127.1.${i >> 8}.${i & 255}:7000`);
  await server.enter(Object.fromEntries(all.map((it) => [it, it])));
  await using found = await startPlugin(dns, { config: server.config, host: hastyHost() });
  await untilListed(found.value, all.sort().join(" "));
});

serverTest(subject, "says that a name does not exist, and what to do", async () => {
  await using server = await NameServer.start();
  const config = { ...server.config, name: "nobody.test" };
  await using found = await startPlugin(dns, { config, host: hastyHost() });
  await untilHealth(found, /no addresses found for nobody\.test: check the name/);
});

/** A name server of the test's own: what it sends for a question, by UDP. */
async function liar(
  answers: (question: Uint8Array) => readonly Uint8Array[],
): Promise<{ address: string } & AsyncDisposable> {
  const socket = createSocket("udp4");
  await new Promise<void>((resolve) => socket.bind(freePort(), "127.0.0.1", resolve));
  const { port } = socket.address();
  // Who is asked by TCP hangs up at once.
  const tcp = createServer((it: Socket) => it.destroy());
  await new Promise<void>((resolve) => tcp.listen(port, "127.0.0.1", resolve));
  socket.on("message", (question: Uint8Array, from) => {
    for (const it of answers(question)) socket.send(it, from.port, from.address);
  });
  return {
    address: `127.0.0.1:${port}`,
    async [Symbol.asyncDispose]() {
      socket.close();
      await new Promise((resolve) => tcp.close(resolve));
    },
  };
}

/** An answer of one A record to a question, with a TTL of 68 years. */
function answerTo(question: Uint8Array, address: readonly number[]): Uint8Array {
  const end = question.length - 11; // Without the question's EDNS record.
  const bytes = [...question.subarray(0, end), 192, 12, 0, 1, 0, 1, 127, 255, 255, 255, 0, 4];
  bytes.splice(2, 10, 0x81, 0x80, 0, 1, 0, 1, 0, 0, 0, 0);
  return Uint8Array.from([...bytes, ...address]);
}

clusterTest("dns passes over what answers another question, or none", async () => {
  await using server = await liar((question) => {
    const honest = answerTo(question, [127, 0, 0, 2]);
    const otherId = answerTo(question, [6, 6, 6, 6]);
    otherId[0] ^= 1;
    const otherName = answerTo(question, [6, 6, 6, 6]);
    otherName[13] ^= 1;
    const endless = answerTo(question, [6, 6, 6, 6]);
    endless[question.length - 11 + 1] = question.length - 11; // A name that points at itself.
    const short = answerTo(question, [6, 6, 6, 6]).subarray(0, -2);
    return [new Uint8Array(), otherId, otherName, endless, short, question, honest];
  });
  const config = { name: "nodes.test", servers: [server.address] };
  await using found = await startPlugin(dns, { config, host: hastyHost() });
  const nodes = await found.value.discover(new AbortController().signal);
  assert.equal(addressesOf(nodes), "127.0.0.2:7000");
});

clusterTest("dns takes few addresses of each host, however many services are there", async () => {
  await using server = await liar((question) => {
    const end = question.length - 11;
    const [services, addresses] = [1000, 2000];
    const bytes = [...question.subarray(0, end)];
    bytes.splice(2, 10, 0x81, 0x80, 0, 1, services >> 8, services & 255, 0, 0, 0, 0);
    bytes.splice(10, 2, addresses >> 8, addresses & 255);
    // Each is at the name that was asked for, which has all the addresses.
    const srv = [192, 12, 0, 33, 0, 1, 0, 0, 1, 0, 0, 8, 0, 1, 0, 1, 27, 88, 192, 12];
    const host = (i: number) => [192, 12, 0, 1, 0, 1, 0, 0, 1, 0, 0, 4, 127, 0, i >> 8, i & 255];
    for (let i = 0; i < services; i++) bytes.push(...srv);
    for (let i = 0; i < addresses; i++) bytes.push(...host(i));
    return [Uint8Array.from(bytes)];
  });
  const config = { name: "_mycnet._tcp.nodes.test", servers: [server.address] };
  await using found = await startPlugin(dns, { config, host: hastyHost() });
  const nodes = await found.value.discover(new AbortController().signal);
  assert.deepEqual([nodes.length, nodes[0]!.addresses.length], [1000, 16]);
});

clusterTest("dns is blind, and no more than that, where a server hangs up or fails", async () => {
  await using truncating = await liar((question) => {
    const answer = answerTo(question, [127, 0, 0, 2]);
    answer[2] |= 2;
    return [answer];
  });
  await using failing = await liar((question) => {
    const answer = answerTo(question, [127, 0, 0, 2]);
    answer[3] = 0x82;
    return [answer];
  });
  for (
    const [{ address }, why] of [[truncating, /could not be queried/], [
      failing,
      /error code 2/,
    ]] as const
  ) {
    const config = { name: "nodes.test", servers: [address] };
    await using found = await startPlugin(dns, { config, host: hastyHost() });
    await untilHealth(found, why);
  }
});

Deno.test("dns looks for short names where the system does", () => {
  const system = parseResolvConf(
    "# made by kubelet\nnameserver 10.96.0.10\nsearch a.svc.cluster.local svc.cluster.local\n" +
      "options ndots:5 edns0\n",
  );
  assert.deepEqual(system.servers, [{ host: "10.96.0.10", port: 53 }]);
  assert.deepEqual(qualifiedNames("nodes", system), [
    "nodes.a.svc.cluster.local",
    "nodes.svc.cluster.local",
    "nodes",
  ]);
  assert.deepEqual(qualifiedNames("nodes.", system), ["nodes."]);
  assert.equal(qualifiedNames("a.b", parseResolvConf("search x"))[0], "a.b");
});

Deno.test("dns reads ndots as resolv.conf(5) describes it", () => {
  const read = (value: string) => parseResolvConf(`search x\noptions ndots:${value}`);
  assert.deepEqual(["0", "2", "99", "", "-1"].map((it) => read(it).ndots), [0, 2, 15, 1, 1]);
  assert.deepEqual(qualifiedNames("nodes", read("0")), ["nodes", "nodes.x"]);
});

clusterTest("dns tries the next search domain after SERVFAIL", async () => {
  await using server = await liar((question) => {
    const answer = answerTo(question, [127, 0, 0, 2]);
    if (!new TextDecoder().decode(question).includes("working")) answer[3] |= 2;
    return [answer];
  });
  const servers = [parseHostPort(server.address)];
  const { signal } = new AbortController();
  const lookUp = (search: string[]) =>
    searchDomains(
      "nodes",
      { servers, search, ndots: 1 },
      async (name) => (await ask(createHost(), servers, name, "A", signal)).answers,
    );
  assert.equal((await lookUp(["broken", "working"]))[0]!.name, "nodes.working");
  await assert.rejects(lookUp(["broken"]), { message: /error code 2 for nodes\.broken$/ });
});

Deno.test("dns names the setting that is wrong, and what would be right", () => {
  const cases: [unknown, string, RegExp][] = [
    [{}, "name", /required/],
    [{ name: "http://nodes" }, "name", /"nodes\.example\.org"/],
    [{ name: "nodes", servers: ["dns.example"] }, "servers.0", /IP address/],
    [{ name: "nodes", port: 0 }, "port", /./],
  ];
  for (const [config, field, message] of cases) {
    const parsed = dns.parse(config);
    assert.ok(!parsed.ok);
    assert.equal(parsed.issues[0]!.path.join("."), field);
    assert.match(parsed.issues[0]!.message, message);
  }
});
