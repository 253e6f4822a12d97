/**
 * The replicated data of sessions: log entries, session records, and the table of call results
 * that makes a retried call take effect once.
 * @module
 */
export { type Change, decodeChange, decodeKeys, encodeChange, type Receipt } from "./change.ts";
export * from "./change_buffer.ts";
export * from "./events.ts";
export * from "./hot_keys.ts";
export * from "./receipts.ts";
export * from "./record.ts";
export * from "./timers.ts";
