/** Keeps a node from hosting shards in a cluster whose format it does not write. */
import { oldestFormat } from "../../../shared/node/cluster_format.ts";
import { currentRelease } from "../../../shared/node/release.ts";
import type { LogRecords } from "../records/records.ts";

/** Describes a format that is too new or too old for this release. */
export function formatProblem({ format, awaitsRaise }: LogRecords): string | undefined {
  if (format > currentRelease) {
    return `the cluster is finalized at release ${format}; upgrade this node`;
  }
  if (!awaitsRaise) return undefined;
  return `the cluster's format has yet to be raised from ${format} to ${oldestFormat}`;
}
