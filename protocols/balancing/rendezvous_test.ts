import assert from "node:assert/strict";
import { AffinityTable, hashText, score, subset } from "./mod.ts";
import { testServers } from "../../tests/doubles/protocols/balancing.ts";

/** Servers as one client sees them. */
const seenBy = (client: string, ids: readonly string[], distance: (at: number) => number) =>
  ids.map((id, at) => ({
    id,
    distance: distance(at),
    score: score(hashText(client), hashText(id)),
  }));
const names = (count: number) => Array.from({ length: count }, (_, at) => `s${at + 100}`);
const links = (clients: number, ids: readonly string[], size: number) =>
  Array.from(
    { length: clients },
    (_, at) => new Set(subset(seenBy(`c${at}`, ids, () => 1), size).map(({ id }) => id)),
  );

Deno.test("few servers are all used, of many each client uses others, and no server is left out", () => {
  assert.equal(links(1, names(12), 12)[0].size, 12);
  const ids = names(40);
  const used = links(40, ids, 12);
  const clients = ids.map((id) => used.filter((it) => it.has(id)).length);
  assert.equal(clients.reduce((sum, it) => sum + it), 480);
  assert.ok(Math.min(...clients) >= 4 && Math.max(...clients) <= 22, `${clients}`);
});

Deno.test("the loss of a server moves only the links that were its own", () => {
  const ids = names(40);
  const before = links(100, ids, 12);
  const after = links(100, ids.toSpliced(7, 1), 12);
  for (const [client, servers] of before.entries()) {
    const gone = servers.difference(after[client]);
    assert.deepEqual([...gone], servers.has(ids[7]) ? [ids[7]] : []);
  }
});

Deno.test("near servers come first, and some of the others are there for when they are gone", () => {
  const distance = (at: number) => at < 6 ? 1 : at < 20 ? 2 : 4;
  for (const client of ["a", "b", "c"]) {
    const chosen = subset(seenBy(client, names(60), distance), 12);
    const count = (away: number) => chosen.filter((it) => it.distance === away).length;
    assert.equal(chosen.length, 12);
    assert.equal(count(1), 6);
    assert.ok(count(2) >= 3, "then the next nearest");
    assert.deepEqual(chosen.map(({ id }) => id), chosen.map(({ id }) => id).toSorted());
  }
});

const keys = Array.from({ length: 20_000 }, (_, at) => `cart ${at}`);

Deno.test("a server that leaves gives away its own keys and no others, evenly", () => {
  const servers = testServers(10);
  const table = new AffinityTable();
  const before = keys.map((key) => servers[table.select(servers, key)]);
  const left = servers.toSpliced(3, 1);
  const counts = new Map(left.map((server) => [server, 0]));
  for (const [at, key] of keys.entries()) {
    const now = left[table.select(left, key)];
    if (before[at] !== servers[3]) assert.equal(now, before[at]);
    else counts.set(now, counts.get(now)! + 1);
  }
  const moved = [...counts.values()];
  assert.ok(Math.min(...moved) > 120 && Math.max(...moved) < 330, `${moved}`);
  assert.equal(servers[table.select(servers, keys[0])], before[0], "and it gets them back");
});

Deno.test("keys fall on all servers alike, in whichever client", () => {
  const servers = testServers(10);
  const [one, other] = [new AffinityTable(), new AffinityTable()];
  const counts = servers.map(() => 0);
  for (const key of keys) {
    const index = one.select(servers, key);
    counts[index]++;
    assert.equal(other.select([...servers], key), index);
  }
  assert.ok(Math.min(...counts) > 1700 && Math.max(...counts) < 2300, `${counts}`);
});

Deno.test("no server has more than its bound under way, and the overflow of a key keeps together", () => {
  const servers = testServers(10);
  const table = new AffinityTable(1.25, 8);
  // One key is half of all that is asked for.
  for (let at = 0; at < 2000; at++) {
    servers[table.select(servers, at % 2 === 0 ? "hot" : keys[at])].inFlight++;
  }
  const fullest = Math.max(...servers.map(({ inFlight }) => inFlight));
  assert.ok(fullest <= 251, `${fullest}, where the average is 200`);
  for (const server of servers) server.inFlight = 0;
  const owner = table.select(servers, "hot");
  for (let at = 0; at < 8; at++) {
    assert.equal(table.select(servers, "hot"), owner, "a few at once are no crowd");
    servers[owner].inFlight++;
  }
  const next = table.select(servers, "hot");
  assert.notEqual(next, owner);
  assert.equal(table.select(servers, "hot"), next);
});
