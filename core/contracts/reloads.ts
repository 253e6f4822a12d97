/** How a reload keeps inbound work away from the handlers whose code it restarts. It is not public. */
import { type Topic, topic } from "../kernel/host.ts";

/**
 * The phases of a pause. Background work stops first, because it may take long to finish, and
 * nobody waits for it meanwhile.
 *
 * - `background`: dependent jobs, steps, timers, cron runs, feeds and transfers wait.
 * - `requests`: dependent calls, messages and values of topics wait too.
 * - `restarting`: the plugins stop and start.
 */
export type PausePhase = "background" | "requests" | "restarting";

/** The pause around the restart of users' plugins. See `plugins/shared/node/reload_gate.ts`. */
export interface ReloadPause {
  readonly phase: PausePhase;
  /** Which work may still wait: dependent and untried work, only dependent work, or none. */
  readonly holds: "untried" | "dependent" | "nothing";
  /** The ids of the plugins that stop. */
  readonly plugins: ReadonlySet<string>;
  /** The ids of the capabilities that they provide. */
  readonly capabilities: ReadonlySet<string>;
  /** Called when `holds` changes. */
  readonly listeners: Set<() => void>;
  /** Resolves when the reload or its rollback is over. */
  readonly ended: Promise<void>;
  /** Shortens the wait for running handlers, because a caller waits too. */
  noteWaitingRequest(): void;
  /** Lets untried work start, because a `setup` may be waiting for it. */
  releaseUntried(): void;
}

/** The gate of a registration whose handlers run. */
export interface BusyGate {
  /** True if the pause's phase waits for those handlers. */
  delays(pause: ReloadPause): boolean;
}

/** The state that the gates of a node share. */
export interface Reloads {
  /** While it is false, handlers are not observed. */
  readonly hasUserPlugins: boolean;
  readonly pause: ReloadPause | undefined;
  readonly busy: Set<BusyGate>;
}

/** Asks the node for its state. It calls the function at once. */
export const reloadsWanted: Topic<(reloads: Reloads) => void> = topic("mycnet.reloads_wanted");

/** In `ParentCall.sessions`, it says that the restart of a plugin waits for the call. */
export const restartMark = "mycnet.restart/";

/** The program's registrations are about to end, for a reload or a stop. */
export interface ProgramRestart {
  /** Resolves when they are back, and never if the node stops or drains. */
  readonly ended: Promise<void>;
  /** Keeps them until `work` has settled. */
  waitUntil(work: Promise<void>): void;
}

/** Emitted while the plugins that the program uses still run. */
export const programRestarting: Topic<ProgramRestart> = topic("mycnet.program_restarting");
