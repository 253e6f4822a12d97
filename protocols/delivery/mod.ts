/**
 * Delivery: acknowledged messages that arrive once and in order, even when links fail.
 * @module
 */
export * from "./delivery.ts";
