/** Gives a channel's status the member `paths`. */
import type { ChannelStatus } from "../../core/mod.ts";

/**
 * Returns a copy of `status` that has `paths` as an alias of `ways`. The alias is not enumerable,
 * so control messages and JSON carry the list once, under the name that every release reads.
 */
export function withPaths<T extends ChannelStatus>(status: T): T {
  return Object.defineProperty({ ...status }, "paths", { value: status.ways, enumerable: false });
}
