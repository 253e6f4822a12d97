/**
 * Replaces a member whose files are damaged.
 *
 * The node comes back as a new member with an empty log, so nothing that the old one promised can be
 * broken: to Raft, the old one has failed for good. Its files are moved away only once the others have
 * shown that they form a quorum without it. Until then they may be the only copy, and stay untouched.
 */
import { codeOf, type Coordination, type Host, type Store, textOf } from "../../../../core/mod.ts";
import { damagedPrefix, keepDamaged } from "../../../shared/storage/damaged_files.ts";

/** An empty file that outlives the Raft files, so that their loss is not taken for a first start. */
export const joinedMark = "coordination.joined";
const raftFile = /^raft-\d{8}\.(journal|snapshot)$/;

/** What to do when the others cannot rebuild a member, as a sentence. */
export const noQuorumRemedy: string =
  "It is rebuilt once the other voters have a quorum. If they cannot form one, run `mycnet " +
  "coordination recover` on another member. If there is none, stop this node, move its raft-* " +
  "files away, start it and restore a backup.";

/** The dependencies of {@linkcode Repair}. */
export interface RepairSetup {
  readonly host: Host;
  readonly store: Store;
  readonly client: Pick<Coordination, "read">;
}

/** Whether a member failed to start because its files are damaged or incomplete. */
export function isDamage(error: unknown): boolean {
  // `checkRaftFormats` has decrypted the journal, so an unknown key id in the snapshot is damage too.
  return ["corrupted", "not_found", "state_key_missing"].includes(codeOf(error) ?? "");
}

/** Whether the node with this store has ever been a member of a group. */
export async function wasMember(store: Store): Promise<boolean> {
  return await store.read(joinedMark) !== undefined;
}

/** The repair of one node's Raft files. */
export class Repair {
  /** What was damaged, from the moment the files are moved until the node is back in its group. */
  rebuilding: string | undefined;
  /** This node has been a member of a group. */
  hasJoined = false;
  readonly #setup: RepairSetup;

  constructor(setup: RepairSetup) {
    this.#setup = setup;
  }

  /** Reads {@linkcode Repair.hasJoined} from the disk. */
  async load(): Promise<void> {
    this.hasJoined ||= await wasMember(this.#setup.store);
  }

  /** Records that this node is a member. */
  async joined(): Promise<void> {
    if (!this.hasJoined) await this.#setup.store.write(joinedMark, new Uint8Array());
    this.hasJoined = true;
  }

  /**
   * Waits up to 10 s for a quorum of the others, and then moves the files out of the way.
   * @returns false if there was none.
   * @throws if the disk fails.
   */
  async attempt(damage: unknown, signal: AbortSignal): Promise<boolean> {
    const { host, store, client } = this.#setup;
    // A linearizable read of any key needs a quorum.
    const read = await client.read("repair", { key: "quorum", signal }).catch(() => undefined);
    if (read === undefined) return false;
    await keepDamaged(store, raftFile);
    this.rebuilding = textOf(damage);
    host.log.warn("Rebuilding this node's Raft member from the others", {
      error: this.rebuilding,
      kept: store.locate(`${damagedPrefix}raft-*`),
    });
    return true;
  }
}
