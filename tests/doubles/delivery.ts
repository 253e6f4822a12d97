/** Test fixtures for delivery: in-memory databases, and nodes that run only the delivery plugin. */
import type { Senders } from "@mycnet/protocols/delivery";
import { messageTypes } from "@mycnet/protocols/frame";
import assert from "node:assert/strict";
import type { DatabaseSync } from "node:sqlite";
import type { ArrivedMessage, MessageVerdict } from "../../core/contracts/messenger.ts";
import type { ErrorCode, MycnetError } from "../../core/kernel/errors.ts";
import type { Sealer } from "../../core/contracts/store.ts";
import { SimDatabases } from "../../simulator/databases.ts";
import { bytes, text } from "./connections.ts";
import { FakeNet, FakeNode, type FakeNodeOptions } from "./network.ts";
import { SuspectLimiter } from "../../plugins/cluster/suspects/limiter.ts";
import {
  type DeliveryConfig,
  deliveryConfig,
} from "../../plugins/communication/messaging/delivery/config.ts";
import { NodeDelivery } from "../../plugins/communication/messaging/delivery/delivery.ts";

/** A configuration with its defaults filled in. */
export function deliveryConfigOf(partial: Record<string, unknown> = {}): DeliveryConfig {
  return deliveryConfig.parse(partial);
}

/** In-memory databases that tests can inspect. Like files, they survive being closed. */
export class MemoryDatabases extends SimDatabases {
  override unavailable: string | undefined = undefined;
  /** Encrypts messages. */
  sealer: Sealer | undefined;

  /** Returns the databases of a node that has no disk storage. */
  static none(): MemoryDatabases {
    const databases = new MemoryDatabases();
    databases.unavailable = "this node keeps nothing on disk";
    return databases;
  }

  /** Returns the underlying SQLite database. */
  file(name = "delivery.db"): DatabaseSync {
    return this.files.get(name)!;
  }
}

interface DeliveryNodeOptions extends FakeNodeOptions {
  readonly databases?: MemoryDatabases;
  readonly delivery?: Record<string, unknown>;
  readonly senders?: Senders;
}

/** A test node that records the messages that it receives. */
export class DeliveryNode {
  readonly node: FakeNode;
  readonly delivery: NodeDelivery;
  readonly databases: MemoryDatabases;
  /** The received bodies as strings. Redelivered ones have the prefix `again:`. */
  readonly arrived: string[] = [];
  /** Decides the verdict for each received message. */
  answer: (message: ArrivedMessage) => MessageVerdict = () => "taken";

  constructor(net: FakeNet, id: string, options: DeliveryNodeOptions = {}) {
    this.node = new FakeNode(net, id, options);
    this.databases = options.databases ?? new MemoryDatabases();
    this.delivery = new NodeDelivery({
      host: this.node.host,
      self: id,
      peers: this.node.peers,
      policy: this.node.policy,
      databases: this.databases,
      suspects: new SuspectLimiter(this.node.host),
      config: deliveryConfigOf(options.delivery),
      ...(options.senders === undefined ? {} : { senders: options.senders }),
    });
    this.delivery.receive((message) => {
      const taken = this.answer(message);
      if (taken === "taken" || taken instanceof Promise) {
        this.arrived.push((message.redelivered ? "again:" : "") + text(message.body));
      }
      return taken;
    });
  }

  /** Sends a string. */
  send(
    to: string,
    what: string,
    level: "high" | "guaranteed" = "high",
    options: Parameters<NodeDelivery["send"]>[5] = {},
  ): Promise<void> {
    const body = bytes(what);
    return this.delivery.send(to, level, messageTypes.custom, { route: "test" }, body, options);
  }

  /** The received bodies without the `again:` prefix. */
  get texts(): string[] {
    return this.arrived.map((it) => it.replace("again:", ""));
  }

  /** Stops gracefully. */
  async stop(): Promise<void> {
    this.delivery[Symbol.dispose]();
    await this.node.stop();
  }

  /** Stops without sending anything more. */
  async crash(): Promise<void> {
    const crashed = this.node.crash();
    this.delivery[Symbol.dispose]();
    await crashed;
  }
}

/** Awaits a promise in virtual time. Returns its rejection reason, or undefined. */
export async function outcome(net: FakeNet, promise: Promise<unknown>): Promise<unknown> {
  let result: { error: unknown } | undefined;
  promise.then(() => result = { error: undefined }, (error) => result = { error });
  await net.host.until(() => result !== undefined);
  return result!.error;
}

/** Stops the nodes gracefully, checks for leaks, and closes their databases. */
export async function end(net: FakeNet, ...nodes: DeliveryNode[]): Promise<void> {
  for (const node of nodes) await node.stop();
  net.checkNothingLeft();
  for (const { databases } of nodes) databases[Symbol.dispose]();
}

/** Checks the code of an error. */
export function hasCode(error: unknown, code: ErrorCode): void {
  assert.equal((error as MycnetError | undefined)?.code, code, String(error));
}

/** Returns the integers from `from` to `to` inclusive, as strings. */
export function numbers(from: number, to: number): string[] {
  return Array.from({ length: to - from + 1 }, (_, at) => `${from + at}`);
}

/** Returns the number of rows in a node's outbox. */
export function outbox(node: DeliveryNode): unknown {
  return node.databases.file().prepare("SELECT count(*) AS n FROM outbox").get()!.n;
}

/** Returns the rows that a receiver wrote into its `book` table, in order. */
export function book(databases: MemoryDatabases): unknown[] {
  const rows = databases.file().prepare("SELECT what FROM book ORDER BY rowid").all();
  return rows.map(({ what }) => what);
}
