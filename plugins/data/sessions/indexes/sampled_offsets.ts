/**
 * Answers the request with which a caller of release 10 finds the page at an offset. Release 12
 * deletes this file.
 *
 * That caller first skips most of the offset by _samples_, which are every n-th position of each
 * shard. It then asks for the positions after each shard's last skipped sample.
 */
import type { QueryStep } from "../../shards/queries/query_scheduler.ts";
import { walkScan } from "./entry_scans.ts";
import type { ScanInput, ScanResult } from "./requests.ts";
import { countIn, scansOf } from "./shard_pages.ts";
import type { OpenQuery } from "./shard_queries.ts";

/** A request for every `stride`-th position of each shard, up to `limit` of them. */
export interface SamplesInput extends ScanInput {
  readonly stride: number;
}

/** The samples of one shard. */
interface ShardSamples {
  readonly shard: number;
  readonly positions: readonly string[];
  /** The number of its entries, if they have all been read. */
  readonly count: number | undefined;
}

/** The samples of a host's shards. */
export interface HostSamples extends ScanResult {
  readonly samples: readonly ShardSamples[];
  readonly confirmed: readonly [];
}

/** Returns every `stride`-th position of each shard. */
export async function readSamples(
  open: OpenQuery,
  input: SamplesInput,
  step: QueryStep,
): Promise<HostSamples> {
  const { stride, limit, counted } = input;
  const { parts, untilCurrent } = open(input);
  await untilCurrent();
  const samples: ShardSamples[] = [];
  for (const scan of scansOf(parts, input)) {
    const positions: string[] = [];
    let count = 0;
    await walkScan(scan, step, (entry) => {
      count++;
      if (count % stride === 0) positions.push(entry.position);
      return positions.length < limit;
    });
    const hasEnded = positions.length < limit;
    samples.push({ shard: scan.part.shard, positions, count: hasEnded ? count : undefined });
  }
  return { samples, total: counted && await countIn(parts, counted, step), confirmed: [] };
}
