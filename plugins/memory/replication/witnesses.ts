/**
 * What other nodes remember of a record that the store may have forgotten.
 *
 * Only the replicas of a record can have changed it, so their nodes have to answer. One that is silent
 * may be dead, or may have gone on out of reach, and no wait tells which: it takes an operator, who starts
 * it again or removes it. As it may have had an heir by then, all others are asked too.
 */
import type { NodeRemoval } from "../../../core/contracts/identity.ts";
import type { Peers } from "../../../core/contracts/peers.ts";
import { MycnetError } from "../../../core/kernel/errors.ts";
import type { MemoryRoles } from "@mycnet/protocols/pages";
import type { Ask } from "./questions.ts";

/** See the head of this file. */
export class Witnesses {
  readonly #peers: Peers;
  readonly #removal: NodeRemoval;
  readonly #ask: Ask;

  constructor(peers: Peers, removal: NodeRemoval, ask: Ask) {
    this.#peers = peers;
    this.#removal = removal;
    this.#ask = ask;
  }

  /**
   * @param next what is to follow the record. An earlier try to write it may have held unnoticed.
   * @throws `unavailable` while the record may not be the last from before a recovery.
   */
  async confirm(
    { name, version, primary, backup }: MemoryRoles & { name: string; version: number },
    next: MemoryRoles,
    recovery: number,
    signal: AbortSignal,
  ): Promise<void> {
    const needed = [primary, backup, next.backup].flatMap((it) => it?.node ?? [])
      .filter((node) => !this.#removal.plan(node).isRemoved);
    const hear = async (node: string) => {
      const answer = await this.#ask(node, { do: "later", name, version, recovery }, signal)
        .catch(() => undefined);
      if (answer === false || answer === undefined && !needed.includes(node)) return;
      const help = answer
        ? "it has to reach the full nodes"
        : `start it, or if it is gone for good: \`mycnet remove ${node}\``;
      throw new MycnetError("unavailable", `"${node}" may know more than was restored; ${help}`);
    };
    await Promise.all(needed.map(hear));
    await Promise.all(this.#peers.ids().filter((it) => !needed.includes(it)).map(hear));
  }
}
