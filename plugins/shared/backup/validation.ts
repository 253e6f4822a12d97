/** Checks a decoded block, so that no restore stops halfway. A schema would be several times slower. */
import { Buffer } from "node:buffer";
import { coordinationLimits, nameFault } from "@mycnet/protocols/coordination";
import { serviceName, sessionLimits } from "../../../core/mod.ts";
import { cronTable } from "../coordination/cron_records.ts";
import type { Block } from "./blocks.ts";

type Check = (value: unknown) => boolean;

const text: Check = (it) => typeof it === "string";
const number: Check = Number.isFinite;
const count: Check = (it) => Number.isSafeInteger(it) && Number(it) >= 0;
/** The key of an engine's row has the id of a job or run, of up to a whole key, after a prefix. */
const maxKeyBytes = 2 * sessionLimits.keyBytes;
const key: Check = (it) =>
  typeof it === "string" && it !== "" && it.isWellFormed() && Buffer.byteLength(it) <= maxKeyBytes;
const name: Check = (it) => nameFault(it, "name") === undefined;
const bytes = (most: number): Check => (it) => it instanceof Uint8Array && it.length <= most;
const optional = (check: Check): Check => (it) => it === undefined || check(it);
const list = (check: Check): Check => (it) => Array.isArray(it) && it.every(check);
const tuple = (...checks: Check[]): Check => (it) =>
  Array.isArray(it) && checks.every((check, at) => check(it[at]));

const typeName: Check = (it) => text(it) && serviceName.test(`${it}`);
const tier: Check = (it) => it === "primary" || it === "latent";
const storeTable: Check = (it) => name(it) && `${it}`.startsWith("store/");

const { stateBytes, timerBytes, eventBytes, resultBytes } = sessionLimits;
const numbers = optional(list(number));
const timers = optional(
  list(
    tuple(
      text,
      number,
      text,
      bytes(timerBytes),
      count,
      numbers,
      numbers,
      optional(tuple(count, number, text)),
    ),
  ),
);
const events = optional(tuple(count, count, list(bytes(eventBytes))));

const fields: Readonly<Record<Block["kind"], Readonly<Record<string, Check>>>> = {
  header: {
    cluster: text,
    release: count,
    takenAt: number,
    types: list(typeName),
    omittedTypes: optional(list(typeName)),
    engines: optional(list(typeName)),
    emptyStores: optional(list(tuple(tier, storeTable))),
    undonePeriods: optional(list(tuple(number, number))),
  },
  sessions: {
    type: text,
    sessions: list(tuple(key, count, bytes(stateBytes), number, optional(number), timers, events)),
    results: list(tuple((it) => it === "" || key(it), text, number, bytes(2 * resultBytes))),
    lastEvent: count,
  },
  records: {
    tier,
    table: (it) => it === cronTable || storeTable(it),
    records: list(tuple(text, bytes(coordinationLimits.valueBytes), optional(number))),
  },
};

/** Returns true for a well-formed block. */
export function isBlock(value: unknown): value is Block {
  const block = Object(value);
  return Object.hasOwn(fields, block.kind) &&
    Object.entries(fields[block.kind as Block["kind"]]).every(([it, check]) => check(block[it]));
}
