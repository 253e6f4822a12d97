/** Damages the Raft files of a simulated node that is not running. */
import type { Store } from "../../../core/contracts/store.ts";
import type { Node } from "../../../mod.ts";
import { decodeGroup } from "../../../plugins/shared/journal/group.ts";
import type { Random, SimNode, Simulation } from "../../../simulation.ts";
import type { Loop } from "../../../simulator/scheduler.ts";

/** File contents by name. */
export type Files = Map<string, Uint8Array>;

/** Changes `files` in place. `older` is an earlier copy of them. */
type Change = (files: Files, random: Random, older: Files) => void;

/** Opens a node's disk from outside. */
export function storeOf(node: SimNode<Node>): Store {
  const loop = { alive: true, enter: (run: () => void) => run() } as Loop;
  return node.disk.open("file", loop, new AbortController().signal);
}

/** Returns a copy of a node's journal segments and snapshots. */
export async function raftFiles(node: SimNode<Node>): Promise<Files> {
  const names = (await storeOf(node).list()).filter((it) => it.startsWith("raft-"));
  return new Map(names.map((it) => [it, node.disk.peek(it)!]));
}

/** Applies a fault to a node's files. */
export async function damage(
  sim: Simulation,
  node: SimNode<Node>,
  fault: DiskFault,
  older: Files,
): Promise<void> {
  const store = storeOf(node);
  const files = await raftFiles(node);
  for (const name of files.keys()) await store.remove(name);
  diskFaults[fault](files, sim.random, older);
  for (const [name, bytes] of files) await store.write(name, bytes);
}

const nameOf = (files: Files, kind: string) => [...files.keys()].find((it) => it.endsWith(kind))!;

/** The first segment, with the offset and the length without padding of each write in it. */
function journalOf(files: Files) {
  const name = nameOf(files, "journal");
  const bytes = files.get(name)!;
  const view = new DataView(bytes.buffer);
  const writes: { at: number; length: number }[] = [];
  for (let at = 0, group; (group = decodeGroup(bytes, view, at))?.records; at = group!.end) {
    writes.push({ at, length: 32 + view.getUint32(at + 24) });
  }
  return { name, bytes, writes };
}

function flipInWrite(pick: (count: number, random: Random) => number): Change {
  return (files, random) => {
    const { bytes, writes } = journalOf(files);
    const { at, length } = writes[pick(writes.length, random)];
    bytes[at + random.below(length)] ^= 1 << random.below(8);
  };
}

function flipInSnapshot(files: Files, at: number, bit: number): void {
  files.get(nameOf(files, "snapshot"))![at] ^= 1 << bit;
}

const faults = {
  "a flipped bit in the last write": flipInWrite((count) => count - 1),
  "a flipped bit in an earlier write": flipInWrite((count, random) => random.below(count - 1)),
  "a flipped bit in the journal's version": (files) => void (journalOf(files).bytes[7] ^= 2),
  "zeros in place of the last writes": (files, random) => {
    const { bytes, writes } = journalOf(files);
    bytes.fill(0, writes.at(-1 - random.below(3))!.at);
  },
  "a truncated journal": (files, random) => {
    const { name, bytes, writes } = journalOf(files);
    files.set(name, bytes.slice(0, random.pick(writes).at + random.pick([0, 20])));
  },
  "a missing journal": (files) => void files.delete(nameOf(files, "journal")),
  "a flipped bit in the snapshot": (files, random) => {
    const { length } = files.get(nameOf(files, "snapshot"))!;
    flipInSnapshot(files, random.below(length), random.below(8));
  },
  "a flipped bit in the snapshot's version": (files) => flipInSnapshot(files, 9, 2),
  "a truncated snapshot": (files, random) => {
    const name = nameOf(files, "snapshot");
    files.set(name, files.get(name)!.slice(0, random.below(files.get(name)!.length)));
  },
  "a missing snapshot": (files) => void files.delete(nameOf(files, "snapshot")),
  "all files missing": (files) => files.clear(),
  "an older copy of all files": (files, _, older) => {
    files.clear();
    for (const [name, bytes] of older) files.set(name, bytes);
  },
} satisfies Record<string, Change>;

/** The name of a fault. */
export type DiskFault = keyof typeof faults;

/** What can happen to the files, by name. */
export const diskFaults: Readonly<Record<DiskFault, Change>> = faults;
