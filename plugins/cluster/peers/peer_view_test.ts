import assert from "node:assert/strict";
import { Removals } from "@mycnet/protocols/removals";
import { PeerView } from "./peer_view.ts";

/** Returns the state of a dead node "c" whose id was removed once. */
function stateOfDeadNode(removalsInCertificate: number | undefined) {
  const name = { id: "c", type: "sclerotia", key: "key", removals: removalsInCertificate };
  const setup = {
    self: { id: "a", cluster: "test" },
    removals: new Removals([{ id: "c", count: 1, keys: [], spared: [] }]),
    stateOf: () => "dead",
    lastNames: [() => removalsInCertificate === undefined ? undefined : name],
  };
  const table = { get: () => undefined };
  const book = { hinted: () => true, addressesOf: () => [], aboutOf: () => ({}) };
  const view = new PeerView(setup as never, table as never, book as never, {} as never);
  return view.get("c")?.state;
}

Deno.test("a removed node has left, but a later node with its id is dead", () => {
  assert.equal(stateOfDeadNode(undefined), "left");
  assert.equal(stateOfDeadNode(0), "left");
  assert.equal(stateOfDeadNode(1), "dead");
});
