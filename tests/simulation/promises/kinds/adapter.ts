/** What a kind of work must offer, so that a promise is written once for all of them. */
import { z } from "zod";
import type { Node, NodeOptions } from "../../../../mod.ts";

export interface Input {
  id: string;
  details: { text: string };
  /** Only version 2 declares it. */
  added?: string;
}

export interface SubmitOptions {
  readonly timeout?: string;
  readonly signal?: AbortSignal;
  readonly idempotencyKey?: string;
  readonly priority?: "high";
}

export type Handler = (input: Input) => Promise<void>;

/** One named service, queue, topic or the like. */
export interface Adapter {
  /** Registers `run` as the handler, at each start of a server. */
  serve(node: Node, run: Handler): unknown;
  /** Starts one piece of work. It must pass `input` on before its first `await`. */
  submit(node: Node, input: Input, options: SubmitOptions): Promise<unknown>;
  /** For work that is stored: submits it, and cancels it before it is due. */
  submitAndCancel?(node: Node, input: Input): Promise<unknown>;
  /** For work that can be committed with a change: how to do that, and to repeat it. */
  readonly committed?: {
    /** @param sender a transaction, or the context of a session's handler. */
    submit(sender: unknown, input: Input): unknown;
    /** Submits the same work directly. */
    repeat(node: Node, input: Input): Promise<{ duplicate: boolean }>;
  };
}

export interface Kind {
  readonly name: string;
  /** How often accepted work runs if its server crashes. */
  readonly guarantee: "at most once" | "at least once";
  /** Whether work that was accepted outlives its caller. */
  readonly isStored?: boolean;
  /** The size of a large input, if it must be smaller than the others. */
  readonly maxBytes?: number;
  /** The entries of `plugins` that every node needs for the work under these names. */
  plugins?(names: readonly string[]): NodeOptions["plugins"];
  /** What its handlers use of their node. Default: the node itself. */
  methodsOf?(node: Node): Node;
  define(name: string, version: number): Adapter;
}

/** `details` is `any`, since zod would copy a nested object and so hide a missing snapshot. */
export function schemaOf(version: number) {
  const first = z.object({ id: z.string(), details: z.any() });
  return version === 1 ? first : first.extend({ added: z.string().optional() });
}
