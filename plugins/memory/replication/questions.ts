/** What nodes ask each other about memories, as requests of the type `memory.control`. */
import { decode, encode } from "@mycnet/protocols/codec";
import type { Principal } from "@mycnet/protocols/identity";
import { textOf } from "@mycnet/protocols/text";
import { z } from "zod";
import type { Messenger } from "../../../core/contracts/messenger.ts";
import type { MessageHandler } from "../../../core/contracts/peers.ts";
import { encodeFailure, failureOf } from "../../../core/kit/failure.ts";

const name = z.string().max(200);
const id = z.string().max(40);
const questionSchema = z.discriminatedUnion("do", [
  /** Does it keep memories of this kind? Asked first, since preparing may take long. */
  z.object({ do: z.literal("offer"), name, kind: name }),
  /** It is to prepare a replica with this id, and to accept its channel. */
  z.object({ do: z.literal("prepare"), name, id, epoch: z.int() }),
  /** Does it have the replica with this id? */
  z.object({ do: z.literal("has"), name, id }),
  /** Does it know a later record than this, or could it still write one from before this recovery? */
  z.object({ do: z.literal("later"), name, version: z.number(), recovery: z.number() }),
  /** It is to hand the memory over if that is idle; answered by a {@linkcode Prospect}. */
  z.object({ do: z.literal("want"), name, waits: z.boolean() }),
  /** It is to take over; answered by whether it has. */
  z.object({ do: z.literal("take"), name }),
  /** Answered by a `PrimaryStatus`, or null. */
  z.object({ do: z.literal("status"), name }),
]);

const text = z.string().max(4096);
const figure = z.number().catch(0);
/** The answer to `status`, which is shown to operators as it comes. */
export const statusSchema = z.object({
  checkpoint: figure,
  checkpointsPerSecond: figure,
  lagMs: figure,
  pauseMs: z.object({ p50: figure, p99: figure }),
  problem: text.optional(),
  channel: z.object({
    node: name,
    lagBytes: figure,
    filled: figure,
    pageBytes: figure,
    wireBytes: figure,
    ways: z.array(z.object({
      address: text,
      links: figure,
      health: z.enum(["healthy", "degraded", "failed"]),
      throughput: figure,
      latencyMs: figure,
      share: figure,
      bytes: figure,
      problem: text.exactOptional(),
    })).max(256),
  }).optional(),
});

/** One question. */
export type Question = z.infer<typeof questionSchema>;
/** Whether who wants a memory gets it; `absent`: the node that was asked is not its primary. */
export type Prospect = "coming" | "busy" | "absent";
/** Asks a node. Rejects as a request does. */
export type Ask = (node: string, question: Question, signal: AbortSignal) => Promise<unknown>;

/** Asks by way of the messenger. */
export function asking(messenger: Messenger): Ask {
  return async (node, question, signal) => {
    const timeout = question.do === "prepare" || question.do === "take" ? 30_000 : 2000;
    const options = { timeout, signal, priority: "high" } as const;
    return decode(await messenger.request(node, "memory.control", encode(question), options));
  };
}

/** Answers past the messenger, which a node that drains has paused. */
export function answering(
  answer: (from: Principal, question: Question) => unknown,
): MessageHandler {
  return {
    request(exchange, _fields, body) {
      Promise.try(() => answer(exchange.link.peer, questionSchema.parse(decode(body))))
        .then((value) => exchange.respond(encode(value ?? null)))
        .catch((error) => exchange.fail(encodeFailure(failureOf(error, textOf(error)))));
      return { item() {}, end() {}, writable() {}, closed() {} };
    },
  };
}
