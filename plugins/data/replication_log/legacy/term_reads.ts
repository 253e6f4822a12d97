/** The reads of one term in a cluster of format 7, where each shard confirms its own. */
import type { ShardLeader } from "@mycnet/protocols/replication";
import type { Host } from "../../../../core/mod.ts";
import { RoundWaiters } from "../flow_control/round_waiters.ts";
import { ReadLease } from "./lease.ts";

/** A term's lease, and its reads that wait for a round. */
export class TermReads {
  readonly lease: ReadLease;
  readonly waiters: RoundWaiters = new RoundWaiters();

  constructor(host: Host, leader: ShardLeader) {
    this.lease = new ReadLease(host, leader);
  }
}
