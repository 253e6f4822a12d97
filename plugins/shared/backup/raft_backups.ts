/** Lets scheduled backups include the Raft state, which a rebuild of the cluster starts from. */
import { type Slot, slot } from "../../../core/mod.ts";

/** Yields the parts of a file that `mycnet coordination restore` reads. */
export type TakeRaftBackup = () => AsyncIterable<Uint8Array>;

/** The slot to which a full node's Raft member contributes. It is empty with etcd. */
export const raftBackups: Slot<TakeRaftBackup> = slot("mycnet.raft-backups");
