import assert from "node:assert/strict";
import type { CommandOutcome } from "@mycnet/protocols/coordination";
import type { Services } from "../../../../core/contracts/services.ts";
import { fakeHost } from "../../../../tests/doubles/kernel.ts";
import { GroupClient } from "./client.ts";

Deno.test("a write that was given up, and overtaken by the next, costs its node no lease", async () => {
  const host = fakeHost();
  const answer = Promise.withResolvers<CommandOutcome[]>();
  const group = {
    open: () => 1,
    close: () => null,
    read: () => ({ revision: 0, source: { group: "g", run: "r" } }),
    status: () => Promise.resolve({}),
    commit: () => answer.promise,
  };
  const services = { client: () => group } as unknown as Services;
  await using client = new GroupClient({
    id: "raft",
    host,
    services,
    node: "a",
    hears: () => true,
    isLinked: () => true,
  });
  const lease = await client.lease();
  const late = assert.rejects(client.commit({ then: [] }, { timeout: 10 }), { code: "no_quorum" });
  await host.advance(100);
  await late;
  answer.resolve([{ revision: 2, held: false, refused: "answered" }]);
  await host.advance(1);
  assert.ok(lease.held);
});
