/** The part of the plugin that starts and manages runs. */
import type { RunClient, RunCollection, WorkflowDefinition } from "../../../core/mod.ts";
import { Tracing } from "../../shared/calls/tracing.ts";
import { outboxReceivers } from "../../shared/shards/outbox.ts";
import type { WorkflowsScope } from "./plugin.ts";
import { runReceiver } from "./receiver.ts";
import { runClient, runCollection } from "./client.ts";
import { Connection } from "./connection.ts";

/** A node's access to the runs. */
export interface WorkflowCaller {
  readonly connection: Connection;
  readonly tracing: Tracing;
  run(definition: WorkflowDefinition, id: string): RunClient;
  runs(name: string): RunCollection;
}

/** Starts the part. */
export function startCaller(
  { host, needs, signal, own, contribute }: WorkflowsScope,
): WorkflowCaller {
  const connection = new Connection(host, needs, signal);
  const tracing = new Tracing();
  own(tracing.follow(needs.tracers));
  contribute(outboxReceivers, runReceiver(connection, tracing));
  return {
    connection,
    tracing,
    run: (definition, id) => runClient(connection, definition, id),
    runs: (name) => runCollection(connection, name),
  };
}
