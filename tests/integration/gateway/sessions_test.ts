/** Sessions through the public gateway and `@mycnet/client`. */
import { sessions } from "@mycnet/client";
import assert from "node:assert/strict";
import { publicGateway } from "../../../core/contracts/gateway.ts";
import { services } from "../../../core/contracts/services.ts";
import { createTestCluster } from "../../../testing.ts";
import { FakeOwners, journal } from "../../harness/fake_owners.ts";

/** Starts two gateways, and a third node that owns every key. */
async function openJournal() {
  const owners = new FakeOwners();
  const gateway = {
    bindAddress: "127.0.0.1:0",
    services: ["journal"],
    anonymous: ["journal"],
    requireAuthorize: false,
    drainTimeout: 1,
  };
  const cluster = await createTestCluster(3, {
    node: (at) => ({
      plugins: { "raft": false, "fake-log": owners.plugin, "public-gateway": at < 2 && gateway },
    }),
  });
  const [first, second, back] = cluster.nodes;
  owners.host(back);
  owners.move(back.id);
  const urls: string[] = [];
  for (const node of [first, second]) {
    await node.get(services).appears(journal.name, { timeoutMs: 60_000 });
    urls.push(`${node.get(publicGateway).address}/services/journal`);
  }
  return { owners, first, back, urls, [Symbol.asyncDispose]: () => cluster[Symbol.asyncDispose]() };
}

/** Reads an event stream until it includes a string, and returns all that it has read. */
async function readUntil(response: Response, end: string): Promise<string> {
  let text = "";
  for await (const chunk of response.body!.pipeThrough(new TextDecoderStream())) {
    if ((text += chunk).includes(end)) break;
  }
  return text;
}

Deno.test("every key reaches its session unchanged, and a bad one is refused", async () => {
  await using it = await openJournal();
  const session = sessions<typeof journal>(it.urls[0], { timeout: 60_000 });
  for (const key of ["ada", "..", ".", "a/b", "a b+c&key=d#e?%41", "注文🍄", "\0"]) {
    assert.equal(await session(key).add("x"), 1);
    assert.deepEqual(it.owners.entries(key), ["x"]);
  }
  for (const key of ["", "\ud800", "x".repeat(257)]) {
    await assert.rejects(session(key).add("x"), { code: "invalid_argument", mayHaveRun: false });
  }
  for (const query of ["", "?key=%ff", "?key=a&key=b"]) {
    const init = { method: "POST", body: '"x"', headers: { "content-type": "application/json" } };
    const response = await fetch(`${it.urls[0]}/add${query}`, init);
    assert.equal((await response.json()).errors[0].field, "key");
  }
  await assert.rejects(session("ada").add(""), { errorName: "Empty", data: { key: "ada" } });
  it.owners.move(it.back.id, true);
  await assert.rejects(session("ada").add("x"), { code: "state_lost" });
});

Deno.test("a call whose answer was lost is repeated at the next gateway, and runs once", async () => {
  await using it = await openJournal();
  const asked: string[] = [];
  const session = sessions<typeof journal>(it.urls, {
    timeout: 60_000,
    async fetch(url, init) {
      const response = await fetch(url, init);
      if (asked.push(url) > 1) return response;
      await response.body?.cancel();
      throw new TypeError("connection reset");
    },
  });
  assert.equal(await session("k").add("x"), 1);
  assert.deepEqual(asked, it.urls.map((url) => `${url}/add?key=k`));
  assert.equal(await session("k").add("x"), 2);
});

Deno.test("server-sent events have ids, and resume after Last-Event-ID", async () => {
  await using it = await openJournal();
  it.owners.entries("k").push("a", "b");
  const url = `${it.urls[0]}/subscribe?key=k&after=0`;
  assert.equal(
    await readUntil(await fetch(url, { headers: { "last-event-id": "1" } }), '"b"}\n\n'),
    'id: 1\nevent: position\ndata: 1\n\nid: 2\nevent: item\ndata: {"sequence":2,"value":"b"}\n\n',
  );
  assert.match(await readUntil(await fetch(url), '"a"'), /^id: 0\n/);
  const refused = await fetch(url, { headers: { "last-event-id": "x" } });
  assert.equal((await refused.json()).errors[0].field, "Last-Event-ID");
});

Deno.test("a client's subscription moves to the next gateway when its own stops", async () => {
  await using it = await openJournal();
  const { add } = it.back.session(journal, "k");
  await add("0");
  const seen: string[] = [];
  for await (const { value } of sessions<typeof journal>(it.urls)("k").subscribe({ after: 0 })) {
    if (seen.push(value) === 3) break;
    if (value === "0") await it.first.stop();
    await add(`${seen.length}`);
  }
  assert.deepEqual(seen, ["0", "1", "2"]);
});
