/** The first stage of a stop: open requests finish while the rest of the node still works. */
import {
  type Holder,
  holders,
  type Host,
  ingressClosing,
  type LiveEntry,
  raceTimeout,
  type SocketHolder,
} from "../mod.ts";
import { type DrainedNode, usualDrainMs } from "./drain.ts";
import { stageOf } from "./handover.ts";
import { overrunMs, runHolder, runStage, runStep, type StageRequest } from "./stages.ts";

/**
 * Runs the `ingress` stage.
 * @param ofProgram the program's holders. No plugin contributes them, so they also run in a reload.
 */
export async function closeIngress(node: DrainedNode, ofProgram: Iterable<Holder>): Promise<void> {
  const { host, kernel, program } = node;
  const workMs = program.drainTimeoutMs ?? usualDrainMs;
  const request: StageRequest = { operation: "stop", timeoutMs: workMs, workMs };
  const own = Array.from(ofProgram, (value) => ({ plugin: "program", value }));
  const ofPlugins = kernel.live(holders).entries().filter((it) => stageOf(it.value) === "ingress");
  if (own.length + ofPlugins.length === 0) return;
  host.emit(ingressClosing, true);
  await Promise.all(ofPlugins.map((it) => drainSockets(host, it)));
  const closed = runStage(node, "ingress", request);
  await Promise.all([closed, ...own.map((it) => runHolder(host, it, request))]);
  host.emit(ingressClosing, false);
}

function drainSockets(host: Host, { plugin, value }: LiveEntry<SocketHolder>): Promise<void> {
  const limitMs = (value.drainTimeoutMs ?? usualDrainMs) + overrunMs;
  return runStep(host, { plugin, stage: "ingress" }, limitMs, () => value.drainSockets?.());
}

/** Returns the holder for a callback of `node.beforeStop`. */
export function beforeStopHolder(host: Host, close: () => unknown): Holder {
  const warn = () =>
    host.log.warn("The application still has open requests; the node stops anyway", {
      remedy: "End its streams sooner, or raise plugins.services.drainTimeout.",
    });
  return {
    stage: "ingress",
    holdings: () => [],
    async handOver({ timeoutMs }): Promise<void> {
      await raceTimeout(host, timeoutMs, Promise.try(close), warn);
    },
  };
}
