import { noFields } from "@mycnet/protocols/frame";
import type { LinkCloseReason } from "@mycnet/protocols/link";
import assert from "node:assert/strict";
import type { IncomingHandlers, MessageHandler } from "../../../../core/contracts/peers.ts";
import { FakeHost } from "../../../../tests/doubles/kernel.ts";
import { LatencyMeter } from "../../../shared/network/latency.ts";
import { NodePolicy } from "../../identity/policy.ts";
import { LinkExchange } from "./exchange.ts";
import type { Link } from "./link.ts";
import { Receiver } from "./receiver.ts";

const nothing = () => {};

/** A link whose machine takes everything. */
const link = {
  peer: { cluster: "test", type: "sclerotia", id: "peer" },
  streams: { referencedBytes: 16 * 1024, item: () => true, respond: nothing, reset: nothing },
  log: new FakeHost().log,
  wrote: () => true,
} as unknown as Link;

/** The receiver of that link, with one handler of requests. */
function receiverWith(request: NonNullable<MessageHandler["request"]>): Receiver {
  return new Receiver(link, {
    handlers: new Map([[0x0300, { request }]]),
    policy: new NodePolicy(new FakeHost()),
    latency: new LatencyMeter(),
  });
}

/** How the link of an exchange ends. */
function cut(message: string): LinkCloseReason {
  return { kind: "transport", code: "transport", message, by: "peer" };
}

/** Handlers that note how they end. */
function notingEnds(ends: string[]): IncomingHandlers {
  return {
    item: () => {},
    end: () => {},
    writable: () => {},
    closed: ({ code, sent }) => ends.push(`${code}, sent: ${sent}`),
  };
}

const body = new Uint8Array(0);

Deno.test("a request answered at once leaves no object with the machine", () => {
  const receiver = receiverWith((exchange) => {
    exchange.respond(body);
    return undefined;
  });
  assert.equal(receiver.request(2, 0x0300, noFields, body, false), undefined);
});

Deno.test("a request answered later is told once that its link was lost", () => {
  const ends: string[] = [];
  const receiver = receiverWith(() => notingEnds(ends));
  const exchange = receiver.request(2, 0x0300, noFields, body, false)!;
  receiver.lost(2, true, cut("cut"), exchange);
  assert.deepEqual(ends, ["link_lost, sent: true"]);
  assert(exchange.over);
});

Deno.test("a link lost while a handler takes a request ends that request too", () => {
  const ends: string[] = [];
  const receiver: Receiver = receiverWith(() => {
    receiver.lost(2, true, cut("by the handler"), undefined);
    return notingEnds(ends);
  });
  assert.equal(receiver.request(2, 0x0300, noFields, body, false), undefined);
  assert.deepEqual(ends, ["link_lost, sent: true"]);
});

Deno.test("a request that its own handler overloads is told so when the handler returns", () => {
  const ends: string[] = [];
  const receiver: Receiver = receiverWith((exchange) => {
    receiver.reset(2, "overloaded", "too many streams", undefined);
    assert.equal(exchange.item(body), false, "it is over");
    return notingEnds(ends);
  });
  assert.equal(receiver.request(2, 0x0300, noFields, body, false), undefined);
  assert.deepEqual(ends, ["overloaded, sent: true"]);
});

Deno.test("an exchange of this side that is lost knows whether it can have left", () => {
  const ends: string[] = [];
  const handlers = { ...notingEnds(ends), response: nothing, failure: nothing };
  const receiver = receiverWith(() => undefined);
  const [queued, left] = [new LinkExchange(link, handlers), new LinkExchange(link, handlers)];
  receiver.lost(1, false, cut("cut"), queued);
  receiver.lost(3, true, cut("cut"), left);
  assert.deepEqual(ends, ["link_lost, sent: false", "link_lost, sent: true"]);
});
