/** The slot through which plugins write to the node's audit log. */
import type { ActionKind } from "@mycnet/protocols/policy";
import { type Slot, slot } from "../../../core/mod.ts";

/** A denied action, or an access to users' data. */
export interface AuditEntry {
  /** The node's id. */
  readonly node: string;
  readonly type: string;
  readonly act: ActionKind | "join" | "write";
  readonly what: string;
  readonly reason: string;
  /** Absent for a denial. */
  readonly allowed?: true;
  /** The name of the admin token on whose behalf the node has acted. */
  readonly token?: string | undefined;
}

/** Takes the entries of an audit log. */
export interface AuditSink {
  note(entry: AuditEntry): void;
}

/** The node's audit log. Empty if the node has no folder. */
export const auditLogs: Slot<AuditSink> = slot("policy.audit_logs");
