/** Publishes a directory record as its spores, and puts one together from them. */
import type { HeldSpore } from "@mycnet/protocols/spore";
import type { Logger, SporeDraft, Spores } from "../../../../core/mod.ts";
import {
  type DirectoryRecord,
  maxRecordParts,
  partHash,
  partKind,
} from "../../../shared/calls/service_record.ts";
import type { RecordBodies } from "./record_bodies.ts";
import { listOf } from "./record_parts.ts";

/** A node's record, as far as its spores have arrived. */
export interface WholeRecord {
  readonly record: DirectoryRecord;
  /** Replaces the first spore's `ruled`. */
  readonly ruled?: readonly string[] | undefined;
  /** The keys of the parts that are still to arrive. */
  readonly missing: readonly string[];
}

function partKey(node: string, index: number): string {
  return `${partKind}/${node}/${index}`;
}

/** Publishes the spores of this node's record that have changed. The parts go first. */
export function publishRecord(spores: Spores, node: string, { first, parts }: RecordBodies): void {
  const held = spores.table.tier("latent");
  const drafts: SporeDraft[] = [];
  for (let index = 0; index < maxRecordParts; index++) {
    const before = held.get(partKey(node, index));
    if (before === undefined && index >= parts.length) break;
    // An empty part replaces one that is no longer needed.
    const body = parts[index] ?? new Uint8Array();
    if (before?.value === partHash(body)) continue;
    drafts.push({ kind: partKind, subject: `${node}/${index}`, body, bound: true });
  }
  spores.publishAll([...drafts, { kind: "services", subject: node, body: first, bound: true }]);
}

/**
 * Returns the record that starts with a spore.
 * @param previous the node's last known record, which fills in while parts are missing.
 */
export function wholeRecord(
  { table }: Spores,
  first: HeldSpore,
  previous: DirectoryRecord | undefined,
  log: Logger,
): WholeRecord {
  const { parts: hashes, isPartial, ...record } = first.value as DirectoryRecord;
  if (hashes === undefined) return { record: first.value as DirectoryRecord, missing: [] };
  const keys = hashes.map((_, index) => partKey(record.node, index));
  const parts = keys.map((key) => table.tier("latent").get(key));
  const missing = keys.filter((_, index) => parts[index]?.value !== hashes[index]);
  if (missing.length > 0) {
    const isContinued = previous?.generation === record.generation;
    return { record: isContinued ? filledIn(record, previous, isPartial) : record, missing };
  }
  const list = listOf(parts.map((it) => it!.spore.body));
  if (typeof list === "string") {
    log.warn("Ignored the malformed parts of a directory record.", {
      node: record.node,
      reason: list,
    });
    return { record, missing };
  }
  const { services, troubles, ruled } = list;
  return { record: { ...record, services, troubles }, ruled, missing };
}

/** Keeps schemas and unlisted services from vanishing between a summary and its parts. */
function filledIn(
  summary: DirectoryRecord,
  previous: DirectoryRecord,
  isPartial = false,
): DirectoryRecord {
  const known = new Map(previous.services.map((it) => [it.name, it]));
  const services = summary.services.map((listed) => {
    const described = known.get(listed.name);
    known.delete(listed.name);
    const isSame = described?.version === listed.version &&
      described.authorizes === listed.authorizes &&
      described.methods.length === listed.methods.length;
    return isSame ? described : listed;
  });
  if (!isPartial) return { ...summary, services };
  const unlisted = Object.entries(previous.troubles ?? {}).filter(([name]) => known.has(name));
  const troubles = { ...Object.fromEntries(unlisted), ...summary.troubles };
  return { ...summary, services: [...services, ...known.values()], troubles };
}
