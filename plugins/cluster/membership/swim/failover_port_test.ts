import assert from "node:assert/strict";
import type { Connection } from "../../../../core/contracts/transport.ts";
import { FakeHost } from "../../../../tests/doubles/kernel.ts";
import { FailoverPort } from "./failover_port.ts";

const [first, second] = ["10.0.1.2:7946", "10.0.2.2:7946"];
const bytes = new Uint8Array(1);

/** A port on which dials to `silent` addresses hang, with one member on two networks. */
function lab(link = "tls://10.0.1.2:7000 quic://10.0.2.2:7000 tls://10.0.2.2:7000") {
  const host = new FakeHost();
  const silent = new Set<string>();
  const dialled: string[] = [];
  const heard: string[] = [];
  const linked: string[] = [];
  let sentTo = "";
  let arrive = (_bytes: Uint8Array, _from: string) => {};
  const nothing = { [Symbol.dispose]() {} };
  const port = new FailoverPort(
    host,
    {
      send: (to) => (sentTo = to, true),
      receive: (handler) => (arrive = handler, nothing),
      accept: () => nothing,
      dial(to, { signal, timeoutMs }) {
        dialled.push(to);
        if (!silent.has(to)) return Promise.resolve({ remoteAddress: to } as Connection);
        return host.sleep(timeoutMs, signal).then(() => Promise.reject(new Error("timed out")));
      },
    },
    () => ["tls://10.0.1.1:7000", "tls://172.17.0.1:7000"],
    () => linked,
  );
  const admit = () =>
    port.update({ name: "b", address: first, tags: { type: "sclerotia", cluster: "c", link } });
  admit();
  port.receive((_, from) => heard.push(from));
  return {
    ...{ host, port, silent, dialled, heard, linked, admit },
    destination: () => (port.send(first, bytes), sentTo),
    arrive: (from: string) => arrive(bytes, from),
    async dial() {
      const dialling = port.dial(first, { signal: new AbortController().signal, timeoutMs: 500 })
        .then((it) => it.remoteAddress, (error) => error.message);
      await host.advance(600);
      return await dialling;
    },
  };
}

Deno.test("while the advertised address works, no other is used", async () => {
  const it = lab();
  assert.equal(await it.dial(), first);
  assert.deepEqual(it.dialled, [first]);
  assert.equal(it.destination(), first);
});

Deno.test("a TCP probe that connects over another network takes the packets along", async () => {
  const it = lab();
  it.silent.add(first);
  assert.equal(await it.dial(), second);
  assert.equal(it.destination(), second);
  it.silent.clear();
  it.silent.add(second);
  assert.equal(await it.dial(), first, "it returns when the other network fails");
  assert.equal(it.destination(), first);
  it.silent.add(first);
  assert.equal(await it.dial(), "timed out");
});

Deno.test("replies go back the way that a packet came, for a limited time", async () => {
  const it = lab();
  it.arrive(second);
  it.arrive("10.9.9.9:7946");
  assert.deepEqual(it.heard, [first, "10.9.9.9:7946"]);
  assert.equal(it.destination(), second);
  await it.host.advance(61_000);
  assert.equal(it.destination(), first);
  it.port.remove("b");
  it.arrive(second);
  assert.equal(it.destination(), first);
});

Deno.test("addresses that would lead to this machine are not tried", async () => {
  const it = lab("tls://172.17.0.1:7000 tls://127.0.0.1:7000 tls://b.example:7000");
  it.silent.add(first);
  assert.equal(await it.dial(), "timed out");
  assert.deepEqual(it.dialled, [first]);
});

Deno.test("a join tries a linked peer's other addresses, and packets follow it", async () => {
  const it = lab();
  it.port.remove("b");
  it.silent.add(first);
  assert.equal(await it.dial(), "timed out");
  it.linked.push("tls://172.17.0.1:7000", "tls://10.0.2.2:7000", "tls://10.0.1.2:7000");
  assert.equal(await it.dial(), second);
  it.admit();
  assert.equal(it.destination(), second);
});
