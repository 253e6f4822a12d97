import assert from "node:assert/strict";
import { kind, type MessageFields, noFields } from "../frame/prefix.ts";
import { messageTypes } from "../frame/types.ts";
import { type ValidationLevel, validationLevels } from "../negotiation/mod.ts";
import { bytes, forged, Pair } from "../../tests/doubles/protocols/link.ts";

const call = messageTypes["service.call"];

/** The acceptor answers a request of the dialer with a `service.call` frame of normal priority. */
const answer =
  (type: number, fields: MessageFields, frame: number, upload = false) => (pair: Pair) => {
    const stream = pair.dialer.streams.open(type, fields, bytes("?"), false, 0);
    pair.flush();
    pair.dialer.handleBytes(forged(frame, stream, bytes(""), upload), 0);
  };
const message = (type: number, fields: MessageFields) => (pair: Pair) => {
  pair.acceptor.streams.send(type, fields, bytes("!"));
  pair.flush();
};
const request = (fields: MessageFields) => (pair: Pair) => {
  pair.acceptor.streams.open(call, fields, bytes("!"), false, 0);
  pair.flush();
};
const ref = (id: string, generation = 1) => ({ id, generation });

/** Input, and the lowest level that rejects it. */
const cases: [string, (pair: Pair) => void, ValidationLevel | undefined][] = [
  ["a matching response", answer(call, noFields, kind.response), undefined],
  ["a true source and target", message(call, { source: ref("b"), target: ref("a") }), undefined],
  ["an unknown kind", answer(call, noFields, 99), "basic"],
  ["a response of another type", answer(0x03ff, noFields, kind.response), "standard"],
  ["an item of another type", answer(0x03ff, noFields, kind.item), "standard"],
  ["an end of another priority", answer(call, { priority: "low" }, kind.end), "standard"],
  ["an upload flag on a failure", answer(call, noFields, kind.failure, true), "standard"],
  ["an unknown class", message(0x7f01, noFields), "strict"],
  ["another node as source", message(call, { source: ref("c") }), "strict"],
  ["a future incarnation as source", request({ source: ref("b", 2) }), "strict"],
  ["another node as target", request({ target: ref("c") }), "strict"],
];

for (const [name, send, lowest] of cases) {
  Deno.test(`${name} is ${lowest ? `rejected from ${lowest} on` : "always accepted"}`, () => {
    for (const [rank, validation] of validationLevels.entries()) {
      const profiles = { "sclerotia-sclerotia": { validation } };
      const pair = Pair.up({ profiles }, { profiles });
      send(pair);
      const rejects = lowest !== undefined && rank >= validationLevels.indexOf(lowest);
      const code = lowest === "basic" ? "protocol" : "validation";
      assert.equal(pair.dialerEvents.closedBecause?.code, rejects ? code : undefined, validation);
      assert.equal(pair.dialerEvents.take().length, 1, "it is delivered or closes, never both");
      if (rejects) assert.equal(pair.dialer.streams.size, 0);
    }
  });
}
