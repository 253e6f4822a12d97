/** A message of each guarantee to a host, which may restart, crash or leave meanwhile. */
import { z } from "zod";
import { delivery } from "../../../../core/contracts/messenger.ts";
import { defineMessage, type Node } from "../../../../mod.ts";
import { Arrivals, numbered } from "../arrivals.ts";
import type { Member } from "../cluster.ts";
import type { Life } from "../life.ts";
import { sleep } from "../watch.ts";
import type { Workload } from "../workload.ts";

const hint = defineMessage("custom.hint", z.string());
const notice = defineMessage("custom.notice", numbered);
const order = defineMessage("custom.order", z.string());

/** Runs `mycnet outbox drop` for the nodes that the operator has deleted. */
async function dropOrphans(life: Life, node: Node): Promise<void> {
  while (true) {
    await sleep(5000);
    try {
      const outbox = node.get(delivery);
      for (const { node: id } of outbox.waiting()) {
        if (!life.cluster.members.some((it) => it.name === id)) await outbox.drop(id);
      }
    } catch {
      // The node is reloading or stopping.
    }
  }
}

export function guarantees(life: Life): Workload {
  const { cluster, sim } = life;
  const hints = new Set<string>();
  const notices = new Arrivals(life, "the high message");
  const orders = life.ledgers.open("wipe");
  const receivers = new Map<string, Member>();
  const handled = new Set<string>();

  /** Only a fault, or a stop or reload of either end, may fail a `high` message. */
  async function sendHigh(node: Node, id: string, receiver: Node): Promise<void> {
    const sinceMs = sim.now;
    try {
      await node.send(receiver.id, notice, notices.next(node, id), { reliability: "high" });
    } catch (error) {
      const areRunning = [node, receiver].every((it) => cluster.isUninterrupted(it, sinceMs));
      if (life.isDisturbed || !areRunning) return;
      throw error;
    }
    if (cluster.isServing(receiver) && !notices.has(receiver, id)) {
      sim.fail(`the high message ${id} was acknowledged, but ${receiver.id} has not handled it`);
    }
  }

  return {
    start(node) {
      node.handle(hint, (id) => {
        if (hints.has(id)) sim.fail(`the best-effort message ${id} has arrived twice`);
        hints.add(id);
      });
      node.handle(notice, (it) => notices.note(node, it));
      node.handle(order, async (id) => {
        await sleep(100);
        if (handled.has(id)) life.failUnlessDisturbed(`${id} was handled again by ${node.id}`);
        handled.add(id);
      });
      void dropOrphans(life, node);
    },
    async request(node, id) {
      const receiver = sim.random.pick(cluster.serving);
      const process = receiver.value;
      receivers.set(id, receiver);
      await node.send(receiver.name, order, id, { reliability: "guaranteed" });
      orders.acknowledge(id, node.id);
      await node.send(process.id, hint, id, { reliability: "best-effort" })
        .catch(() => {}); // It may be lost at any time.
      await sendHigh(node, id, process);
    },
    check() {
      for (const [id, receiver] of receivers) {
        if (!cluster.members.includes(receiver)) orders.writes.delete(id);
      }
      return orders.compare([...handled]);
    },
  };
}
