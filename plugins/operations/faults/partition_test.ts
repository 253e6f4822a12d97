import assert from "node:assert/strict";
import { type AdminRoutes, adminRoutes } from "../../../core/contracts/admin.ts";
import type { Connection, NetworkFault } from "../../../core/contracts/transport.ts";
import { FakeHost } from "../../../tests/doubles/kernel.ts";
import { connectionPair } from "../../../tests/doubles/connections.ts";
import { startPlugin } from "../../../tests/harness/start_plugin.ts";
import plugin from "./partition.ts";

/** Node a, which can be cut off, and its connection to b. */
async function linked() {
  const running = await startPlugin<NetworkFault>(plugin, {
    config: { insecure: true },
    needs: { identity: { self: { id: "a" } }, memberships: [] },
  });
  const [routes] = running.contributions.get(adminRoutes.id) as readonly AdminRoutes[];
  const part = async (...apart: string[]) => {
    const body = JSON.stringify({ apart });
    const headers = { "content-type": "application/json" };
    const url = "http://a/api/v1/network/partition";
    await routes!.fetch(new Request(url, { method: "PUT", body, headers }), { administers: true });
  };
  const principal = { id: "b", type: "sclerotia", cluster: "test" } as const;
  const { dialer, acceptor } = connectionPair(new FakeHost(), {
    dialerSees: { kind: "verified", principal, expiresAt: Infinity },
  });
  return { running, part, a: listen(running.value.connection(dialer)), b: listen(acceptor) };
}

/** Opens a connection and notes what comes. */
function listen(connection: Connection) {
  const heard: string[] = [];
  connection.open({
    data: (bytes) => void heard.push(new TextDecoder().decode(bytes)),
    closed: () => void heard.push("closed"),
  });
  const say = (text: string) =>
    new Promise<void>((written) => connection.write(new TextEncoder().encode(text), written));
  return { connection, heard, say };
}

/** Lets everything happen that is due. */
const settle = () => new Promise((resume) => setTimeout(resume));

Deno.test("what is under way when a cluster is cut arrives after the heal, both ways and in order", async () => {
  const { running, part, a, b } = await linked();
  await using _running = running;
  await a.say("1");
  await part("b", "c");
  const sent = [a.say("2"), b.say("3")];
  await settle();
  assert.deepEqual([a.heard, b.heard], [[], ["1"]]);
  await part();
  await Promise.all(sent);
  assert.deepEqual([a.heard, b.heard], [["3"], ["1", "2"]]);

  await part("b");
  b.connection.destroy();
  await settle();
  assert.deepEqual(a.heard, ["3"], "the other end's death is not heard of, either");
  await part();
  assert.deepEqual(a.heard, ["3", "closed"]);
});

Deno.test("nodes on one side reach each other, and a connection that is given up ends though it is cut", async () => {
  const { running, part, a, b } = await linked();
  await using _running = running;
  await part("a", "b");
  await a.say("1");
  await part("a");
  a.connection.destroy();
  await settle();
  assert.deepEqual(a.heard, ["closed"]);
  assert.deepEqual(b.heard, ["1", "closed"]);
});
