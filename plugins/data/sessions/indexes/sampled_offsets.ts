/**
 * Answers the request with which a caller of release 10 finds the page at an offset. Release 12
 * deletes this file, and its types in requests.ts.
 *
 * That caller first skips most of the offset by _samples_, which are every n-th position of each
 * shard. It then asks for the positions after each shard's last skipped sample.
 */
import type { QueryStep } from "../../shards/queries/query_scheduler.ts";
import { walkScan } from "./entry_scans.ts";
import type { HostSamples, SamplesInput, ShardSamples } from "./requests.ts";
import { countIn, scansOf } from "./shard_pages.ts";
import type { OpenQuery } from "./shard_queries.ts";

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
