/**
 * The messages between a transaction's coordinator and a shard's primary.
 *
 * A transaction's calls to one shard are sent one at a time, each with a header in
 * `SessionCall.transaction`. Prepare, commit and abort are calls of one more method of the session
 * type, so its routing, retries and access rules apply to them too.
 */
import { isTransactionId } from "@mycnet/protocols/transactions";
import { z } from "zod";
import type { ServiceDefinition } from "../../../core/contracts/services.ts";
import type { SessionDefinition } from "../../../core/contracts/sessions.ts";
import { transactionLimits } from "../../../core/contracts/transactions.ts";
import { partsOf } from "../../../core/kernel/errors.ts";
import { CallError } from "../../../core/kit/failure.ts";
import { controlMethod } from "../../../core/kit/session_call.ts";

export { controlMethod };

const controlInput = z.tuple([z.enum(["prepare", "commit", "abort", "move"]), z.string().max(199)]);

/** A verb and its xid, which is empty for an abort. `move` has the version that a call needs. */
export type Control = z.infer<typeof controlInput>;

/** The coordinator's view of a branch, which the primary compares with its own. */
export interface CallHeader {
  /** The attempt's id. */
  readonly id: string;
  /** The time until the transaction's deadline, in ms. */
  readonly leftMs: number;
  /** This call's number within the branch, from 1. */
  readonly number: number;
  /** The number of the last call that may have run, or 0. */
  readonly previous: number;
  /** How many calls have succeeded. */
  readonly succeeded: number;
}

/** Formats a header. */
export function formatHeader({ id, leftMs, number, previous, succeeded }: CallHeader): string {
  return `${id} ${Math.ceil(leftMs)} ${number} ${previous} ${succeeded}`;
}

/** Parses a header. @throws `invalid_argument`. */
export function parseHeader(text: string | undefined): CallHeader {
  const [id, ...rest] = text?.split(" ") ?? [""];
  const [leftMs, number, previous, succeeded] = rest.map(Number);
  const isValid = isTransactionId(id) && rest.length === 4 &&
    rest.every((it) => /^\d{1,9}$/.test(it)) && leftMs <= transactionLimits.timeoutMs;
  if (isValid) return { id, leftMs, number, previous, succeeded };
  throw new CallError("invalid_argument", "the call has no valid transaction header");
}

/** Returns a session type's service with the control method added. */
export function withControlMethod(definition: SessionDefinition): ServiceDefinition {
  const control = { input: controlInput, output: z.boolean() };
  return { ...definition, methods: { ...definition.methods, [controlMethod]: control } };
}

/** Returns the name under which a shard takes part in transactions. */
export function participantName(type: string, shard: number): string {
  return `session/${type}/${shard}`;
}

/** Returns the error that has the coordinator abort the attempt and run the body again. */
export function branchLost(why: string): CallError {
  return new CallError("conflict", `the transaction has lost its locks: ${why}`, {
    details: { branchLost: true },
  });
}

/** Checks whether an error came from {@linkcode branchLost}. */
export function isBranchLost(error: unknown): boolean {
  return partsOf(partsOf(error, "details").details, "branchLost").branchLost === true;
}

/** @throws `invalid_argument` if the type keeps its sessions in memory only. */
export function checkDurable({ name, session }: SessionDefinition): void {
  if (session.durability !== "memory") return;
  const message = `${name} has durability "memory", so it cannot take part in transactions`;
  throw new CallError("invalid_argument", message, {
    remedy: 'Use durability "disk": prepared work must survive a restart.',
  });
}
