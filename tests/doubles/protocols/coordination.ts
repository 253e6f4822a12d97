/** Helpers for the coordination tests. */
import type {
  CoordinationCommand,
  TableWrite,
  Transaction,
} from "../../../protocols/coordination/commands.ts";
import { type AppliedCommand, CoordinationState } from "../../../protocols/coordination/state.ts";

/** Encodes a string as UTF-8. */
export const bytes = (text: string): Uint8Array => new TextEncoder().encode(text);

/** Returns a write of a string value. */
export function put(table: string, key: string, text = "", bound = false): TableWrite {
  return { table, key, value: bytes(text), bound };
}

/** A state with one session, whose commits are numbered automatically. */
export class Writer {
  readonly state: CoordinationState;
  readonly session: number;
  #sequence = 0;

  constructor(state: CoordinationState = new CoordinationState(), owner = "a") {
    this.state = state;
    this.session = state.apply({ kind: "open", owner, ttlMs: 10_000 }).outcome.revision;
  }

  /** Returns the next commit command. */
  next(transaction: Transaction): CoordinationCommand {
    const sequence = ++this.#sequence;
    return { kind: "commit", session: this.session, sequence, answered: sequence, transaction };
  }

  commit(transaction: Transaction): AppliedCommand {
    return this.state.apply(this.next(transaction));
  }

  put(...of: Parameters<typeof put>): AppliedCommand {
    return this.commit({ then: [put(...of)] });
  }

  close(): AppliedCommand {
    return this.state.apply({ kind: "close", sessions: [this.session] });
  }
}
