/** The `memory.control` requests that nodes send each other about memories. */
import { decode, encode } from "@mycnet/protocols/codec";
import type { Principal } from "@mycnet/protocols/identity";
import { z } from "zod";
import { type MessageHandler, type Messenger } from "../../../core/mod.ts";
import { requestHandler } from "../../shared/network/request_handler.ts";

/** How long a response waits for the outcome of the move that its request started, in ms. */
export const answerMs = 1000;

const name = z.string().max(200);
const id = z.string().max(40);
const requestSchema = z.discriminatedUnion("do", [
  /** Asks whether the node would hold this memory. Sent first, since preparing can be slow. */
  z.object({ do: z.literal("offer"), name, kind: name, bytes: z.int().optional() }),
  /** Tells the node to prepare a replica with this id, and to accept its channel. */
  z.object({ do: z.literal("prepare"), name, id, epoch: z.int() }),
  /** Runs `Replica.settle`, if `prepare` was answered with true. The response is true when done. */
  z.object({ do: z.literal("settle"), name, id }),
  /** Runs `Replica.rehearse`, after `settle`. */
  z.object({ do: z.literal("rehearse"), name, id }),
  /** Asks whether the node has the replica with this id. */
  z.object({ do: z.literal("has"), name, id }),
  /**
   * Asks whether the node knows a later record, or could still write one from before this recovery.
   */
  z.object({ do: z.literal("later"), name, version: z.number(), recovery: z.number() }),
  /** Asks the node to hand over an idle memory. The response is a {@linkcode Prospect}. */
  z.object({
    do: z.literal("want"),
    name,
    waits: z.boolean(),
    /** The heaps that the sender can run. Any other is refused with a {@linkcode Refusal}. */
    fingerprints: z.array(id).max(32).optional(),
  }),
  /** Asks the primary to replace the sender's replica. The response is a {@linkcode Replacement}. */
  z.object({ do: z.literal("replace"), name, id }),
  /** Tells the backup to take over. The response says whether it did. */
  z.object({ do: z.literal("take"), name }),
  /** Tells the backup to enlarge its replica. */
  z.object({ do: z.literal("grow"), name, id, bytes: z.int().positive() }),
  /** Tells a region's primary to keep its latest commit readable under this id. */
  z.object({ do: z.literal("snapshot"), name, id }),
  /** Asks for a snapshot's block. Blocks are read in order. */
  z.object({ do: z.literal("read"), name, id, offset: z.int() }),
  /** Ends a snapshot. */
  z.object({ do: z.literal("release"), name, id }),
  /** Asks whether the node's program hosts the region, and would create it again after a removal. */
  z.object({ do: z.literal("hosts"), name }),
  /** Answered by a `PrimaryStatus`, or null. */
  z.object({ do: z.literal("status"), name }),
]);

const text = z.string().max(4096);
const figure = z.number().catch(0);
/** The response to `status`. It is validated because it is shown to operators. */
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

const copySchema = z.object({
  node: name,
  filled: figure,
  /** True if several copies to that node have failed, and this one is not much further yet. */
  isFailing: z.boolean().optional(),
});
/** The response to `replace`. */
export const replacementSchema = z.object({
  copy: copySchema.optional(),
  problem: text.optional(),
});

/** The node that is becoming the backup, and its progress from 0 to 1. */
export type CopyProgress = z.infer<typeof copySchema>;
/** The copy that will replace a backup, or why no node takes one. Empty if neither applies. */
export type Replacement = z.infer<typeof replacementSchema>;
/** A control request. */
export type ControlRequest = z.infer<typeof requestSchema>;
/**
 * Whether the requester will get a memory. `absent` means that the asked node is not its primary.
 */
export type Prospect = "coming" | "busy" | "absent";
/** The response to `want` for a heap that the requester cannot run. */
export interface Refusal {
  readonly fingerprint: string;
}
/** Sends a control request. Rejects like `Messenger.request`. */
export type Ask = (node: string, question: ControlRequest, signal: AbortSignal) => Promise<unknown>;

const slowRequests: readonly ControlRequest["do"][] = [
  "prepare",
  "settle",
  "rehearse",
  "take",
  "grow",
  "snapshot",
  "read",
];

/** Creates a function that sends control requests through the messenger. */
export function controlClient(messenger: Messenger): Ask {
  return async (node, question, signal) => {
    const timeout = slowRequests.includes(question.do) ? 30_000 : 2000;
    const priority = question.do === "read" ? "low" : "high";
    const options = { timeout, signal, priority } as const;
    return decode(await messenger.request(node, "memory.control", encode(question), options));
  };
}

/**
 * Creates the handler of control requests. It bypasses the messenger, which is paused while a node
 * drains.
 */
export function controlHandler(
  answer: (from: Principal, question: ControlRequest) => unknown,
): MessageHandler {
  return requestHandler(async ({ from, body }) =>
    encode(await answer(from, requestSchema.parse(decode(body))) ?? null)
  );
}

/** The response to an offer. */
export interface Acceptance {
  readonly hasStore: boolean;
}
