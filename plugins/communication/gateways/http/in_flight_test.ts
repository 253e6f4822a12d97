import assert from "node:assert/strict";
import { ask, post, token } from "../../../operations/admin/fakes.ts";
import { fakeHost } from "../../../../tests/doubles/kernel.ts";
import httpGateway from "../http.ts";
import { GatewayFixture, refused } from "../../../../tests/doubles/http_gateway.ts";
import { InFlightCalls } from "./in_flight.ts";

/** A body that begins and goes on when the test says so. */
function slowBody(start: string) {
  const { readable, writable } = new TransformStream<Uint8Array, Uint8Array>(undefined, undefined, {
    highWaterMark: 16,
  });
  const writer = writable.getWriter();
  const send = (text: string) => writer.write(new TextEncoder().encode(text));
  send(start).catch(() => {});
  return { readable, send, end: () => writer.close(), closed: writer.closed };
}

Deno.test("an input that does not arrive in the call's time gives its place back", async () => {
  await using fixture = new GatewayFixture();
  const app = await fixture.open({ maxCalls: 1 });
  fixture.answers.hello = () => "Hello";
  const { readable, closed } = slowBody("[");
  const slow = ask(app, "/services/greeter/hello", {
    method: "POST",
    body: readable,
    headers: { "content-type": "application/json", "mycnet-timeout": "50ms" },
  });
  const { detail, mayHaveRun } = await refused(await slow, 504, "deadline_exceeded");
  assert.match(detail, /timed out reading the request body/);
  assert.equal(mayHaveRun, false);
  await assert.rejects(closed, "the body is read no more");
  assert.equal(await (await ask(app, "/services/greeter/hello", post({}))).json(), "Hello");
});

Deno.test("a call that has just arrived times out only if its body is late", async () => {
  const host = fakeHost();
  const calls = new InFlightCalls(host, { maxCalls: 4, drainTimeout: 0 });
  const [prompt, late] = [calls.begin("a"), calls.begin("a")];
  for (const call of [prompt, late]) call.followSoon(new Request("http://localhost/"));
  const failed = assert.rejects(late.atMost(50, "late", new Promise(() => {})), /late/);
  await prompt.atMost(50, "late", Promise.resolve());
  await host.barrier();
  await host.advance(100);
  await failed;
  assert.equal(prompt.signal.aborted, false);
});

Deno.test("items of an upload are bounded each, and not all together", async () => {
  await using fixture = new GatewayFixture();
  const app = await fixture.open();
  fixture.answers.sum = async (_, { upload }) => {
    let total = 0;
    for await (const item of upload!) total += (item as string).length;
    return total;
  };
  const send = (body: BodyInit) =>
    ask(app, "/services/greeter/sum", {
      method: "POST",
      body,
      headers: { "content-type": "application/x-ndjson" },
    });
  const item = `${JSON.stringify("x".repeat(100_000))}\n`;
  assert.equal(await (await send(`null\n${item.repeat(30)}`)).json(), 3_000_000);
  const { detail } = await refused(
    await send(`null\n1\n"${"x".repeat(1_100_000)}"`),
    413,
    "too_large",
  );
  assert.match(detail, /^line 3: /);
  const whole = await ask(app, "/services/greeter/hello", post(`"${"x".repeat(1_100_000)}"`));
  await refused(whole, 413, "too_large");
});

Deno.test("an answer ends the wait for items that do not come", async () => {
  await using fixture = new GatewayFixture();
  const app = await fixture.open();
  fixture.answers.sum = async (_, { upload }) => {
    const { value } = await upload![Symbol.asyncIterator]().next();
    return value;
  };
  const { readable, closed } = slowBody("null\n1\n");
  const answer = await ask(app, "/services/greeter/sum", {
    method: "POST",
    body: readable,
    headers: { "content-type": "application/x-ndjson" },
  });
  assert.equal(await answer.json(), 1);
  await assert.rejects(closed);
});

Deno.test("a large answer keeps its place until it is read, and one that nobody reads is cut off", async () => {
  const host = fakeHost();
  const calls = new InFlightCalls(host, { maxCalls: 1, drainTimeout: 0 });
  const text = "x".repeat(200_000);
  const read = calls.begin("a").deliver(text, { status: 201 });
  assert.throws(() => calls.begin("a"), { code: "overloaded" });
  assert.equal(read.status, 201);
  assert.equal(await read.text(), text);

  const reader = calls.begin("a").deliver(text).body!.getReader();
  await reader.read();
  assert.throws(() => calls.begin("a"), { code: "overloaded" });
  await host.advance(30_000);
  await assert.rejects(reader.read(), { code: "timeout" });
  calls.begin("a").finish();
});

/** A gateway over a socket, in a folder of its own. */
async function listening(test: (fixture: GatewayFixture, url: string) => Promise<void>) {
  const folder = await Deno.makeTempDir();
  try {
    await using fixture = new GatewayFixture();
    fixture.node.stateDir = folder;
    await fixture.open();
    const { address } = await fixture.run({ bindAddress: "127.0.0.1:0", token }, [
      { id: "http-gateway", plugin: httpGateway },
    ]);
    await test(fixture, `${address}/services/greeter`);
  } finally {
    await Deno.remove(folder, { recursive: true });
  }
}

const authorized = { method: "POST", headers: { authorization: `Bearer ${token}` } };

Deno.test("a node that stops answers what is under way, and lets a stream come to its end", async () => {
  await listening(async (fixture, url) => {
    const begun = Promise.withResolvers<void>();
    const answer = Promise.withResolvers<unknown>();
    fixture.answers.hello = () => {
      begun.resolve();
      return answer.promise;
    };
    fixture.streams.tail = async function* () {
      yield 1;
      yield await answer.promise;
    };
    const call = fetch(`${url}/hello`, authorized);
    const stream = await fetch(`${url}/tail`, authorized);
    await begun.promise;
    fixture.node.ready = false;
    const stopped = fixture.kernel.stop();
    const late = await fetch(`${url}/hello`, authorized);
    await refused(late, 503, "closed");
    answer.resolve("paid");
    assert.equal(await (await call).json(), "paid");
    assert.match(await stream.text(), /"paid"\n\nevent: end/);
    await stopped;
  });
});

Deno.test("a subscription ends in order as the node stops, long before the time for calls is over", async () => {
  await listening(async (fixture, url) => {
    fixture.streams.tail = async function* (_, { signal }) {
      yield 1;
      await new Promise((resolve) => signal!.addEventListener("abort", resolve));
      throw signal!.reason;
    };
    const stream = await fetch(`${url}/tail`, authorized);
    const stopped = fixture.kernel.stop();
    assert.match(await stream.text(), /event: error\ndata: .*"code":"closed"/);
    await stopped;
  });
});

const keyed = (key: string, input: unknown = 10, more: Record<string, string> = {}) => {
  const { headers, ...init } = post(input);
  return {
    ...init,
    headers: { ...headers as Record<string, string>, "idempotency-key": key, ...more },
  };
};

Deno.test("both forms of the header give a call the same key", async () => {
  await using fixture = new GatewayFixture();
  const app = await fixture.open();
  fixture.answers.hello = () => null;
  for (const key of ["order-1", '"order-1"', "order-2"]) {
    await (await ask(app, "/services/greeter/hello", keyed(key))).json();
  }
  const [bare, quoted, other] = fixture.calls.map((it) => it.options.idempotencyKey);
  assert.equal(quoted, bare);
  assert.notEqual(other, bare);
  await refused(await ask(app, "/services/greeter/hello", keyed("")), 400, "invalid_argument");
});

Deno.test("a call with a key outlives its client", async () => {
  await using fixture = new GatewayFixture();
  const app = await fixture.open();
  const begun = Promise.withResolvers<AbortSignal>();
  const answer = Promise.withResolvers<unknown>();
  fixture.answers.hello = (_, { signal }) => {
    begun.resolve(signal!);
    return answer.promise;
  };
  const client = new AbortController();
  const first = ask(app, "/services/greeter/hello", { ...keyed("k"), signal: client.signal });
  const signal = await begun.promise;
  client.abort();
  answer.resolve("paid");
  assert.equal(signal.aborted, false);
  assert.equal(await (await first).json(), "paid");
});
