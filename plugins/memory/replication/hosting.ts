/**
 * Implements `node.hostRegion`: waits as a standby, runs the callback as the primary, and repeats.
 *
 * A term lasts until the region's signal aborts or the callback throws. A callback that outlasts
 * its region cannot commit, so the next term need not wait for it.
 */
import {
  anySignal,
  backOff,
  codeOf,
  disposerOf,
  errorFields,
  hasTrait,
  type Host,
  type HostRegionOptions,
  inCleanContext,
  MycnetError,
  oneOf,
  option,
  type OptionRules,
  parseByteSize,
  partsOf,
  type PrimaryRegion,
  raceTimeout,
  RateLimitedLogger,
  type RegionCallback,
  type RegionHosting,
  RegistrationScope,
  textOf,
  untilAborted,
  validateStrictly,
} from "../../../core/mod.ts";
import { endingMs } from "../../shared/coordination/ending.ts";
import { fingerprintsOf } from "./heap_layout.ts";
import type { OpenRegion } from "./region.ts";
import type { Regions } from "./regions.ts";
import { rolesChanged } from "./records.ts";

/** The pauses between terms. After a failure, another standby has time to ask for the region. */
const pauses = { initial: 500, cap: 5000, least: 0.5 };
/** An attempt that lasts this long without an error ends a series of failures, in ms. */
const recoveredMs = 10_000;
/** So many traps within so many ms degrade health. */
const repeatedTraps = { count: 3, withinMs: 60_000 };
/** The part of a region from which health warns of a growing heap. */
const warningUsage = 0.75;

const rules: OptionRules<HostRegionOptions> = {
  bytes: option.delegated,
  commitEvery: option.delegated,
  version: option.string,
  module: option.delegated,
  compatibleWith: { expected: "an array of fingerprints", accepts: Array.isArray },
  backup: option.string,
  requireBackup: option.boolean,
  saveOnStop: option.boolean,
  ifLost: oneOf(["fail", "empty"]),
};

/** The regions that this node's program hosts. */
export class RegionHosts implements AsyncDisposable {
  readonly #host: Host;
  readonly #regions: Regions;
  readonly #stopping: AbortSignal;
  readonly #standbys = new Map<string, Standby>();

  constructor(host: Host, regions: Regions, stopping: AbortSignal) {
    this.#host = host;
    this.#regions = regions;
    this.#stopping = stopping;
  }

  get isInUse(): boolean {
    return this.#standbys.size > 0;
  }

  /** True if the program hosts a region. One that fails to, as with another version, does not count. */
  isHosting(name: string): boolean {
    return this.#standbys.get(name)?.isWorking ?? false;
  }

  problems(): string[] {
    return [...this.#standbys.values()].flatMap((it) => it.problem ?? []).slice(0, 3);
  }

  /** The problems that a deploy cures, so they must not stop one. */
  warnings(): string[] {
    return [...this.#standbys.values()].flatMap((it) => it.warning ?? []).slice(0, 3);
  }

  /** True if every node that gets this code would fail to host one of its regions. */
  get blocksDeploy(): boolean {
    return this.#standbys.values().some((it) => it.blocksDeploy);
  }

  /** Ends the terms while their regions can still commit. */
  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all([...this.#standbys.values()].map((it) => it[Symbol.asyncDispose]()));
  }

  /** See `Node.hostRegion`. */
  add(name: string, given: HostRegionOptions, run: RegionCallback<PrimaryRegion>): RegionHosting {
    if (typeof run !== "function") {
      throw new MycnetError(
        "invalid_argument",
        "node.hostRegion: the third argument must be a function",
      );
    }
    validateStrictly("node.hostRegion", given, rules);
    const bytes = bytesOf(given.bytes);
    const options = { ...given, bytes, wait: Infinity, resetsSaveOnStop: true };
    const regions = this.#regions;
    const { spec } = regions.check(name, options);
    const fingerprints = fingerprintsOf(given);
    if (this.#standbys.has(name)) {
      throw new MycnetError("duplicate_handler", `this node already hosts region "${name}"`);
    }
    const standby = new Standby({
      host: this.#host,
      name,
      run,
      stopping: this.#stopping,
      open(signal, listeners) {
        regions.checkRoomToOpen(spec);
        return regions.open(name, { ...options, fingerprints, ...listeners, signal });
      },
      withdrawn: () => void this.#standbys.delete(name),
    });
    this.#standbys.set(name, standby);
    return standby;
  }
}

function bytesOf(size: number | string): number {
  if (typeof size !== "string") return size;
  const bytes = parseByteSize(size);
  if (bytes !== undefined) return bytes;
  throw new MycnetError("invalid_argument", `bytes: "${size}" is not a size such as "256Mi"`);
}

function remedyOf(error: unknown): string | undefined {
  const { remedy } = partsOf(error, "remedy");
  return typeof remedy === "string" && remedy !== "" ? remedy : undefined;
}

interface StandbySetup {
  readonly host: Host;
  readonly name: string;
  readonly run: RegionCallback<PrimaryRegion>;
  readonly stopping: AbortSignal;
  open(
    signal: AbortSignal,
    listeners: { readonly undidHeap: () => void; readonly standsBy: () => void },
  ): Promise<OpenRegion>;
  withdrawn(): void;
}

class Standby implements RegionHosting {
  readonly #setup: StandbySetup;
  readonly #log: RateLimitedLogger;
  readonly #withdrawn = new AbortController();
  readonly #loop: Promise<void>;
  #region: OpenRegion | undefined;
  #ending: Promise<void> | undefined;
  #failures = 0;
  #failure: string | undefined;
  /** True if the region does not suit this code, as with another version. */
  #isRefused = false;
  /** The number of callbacks that still run long after their region has closed. */
  #overdue = 0;
  /** The latest traps, oldest first. */
  #traps: { readonly atMs: number; readonly text: string }[] = [];
  #hasAdvisedRun = false;
  /** True once this attempt has found the region open on another node. */
  #isStandingBy = false;

  constructor(setup: StandbySetup) {
    this.#setup = setup;
    this.#log = new RateLimitedLogger(setup.host);
    this.#loop = this.#repeat(anySignal(this.#withdrawn.signal, setup.stopping));
  }

  get isPrimary(): boolean {
    return this.#region?.closed.aborted === false;
  }

  notReady(): string | undefined {
    if (this.isPrimary || this.#isStandingBy) return undefined;
    return this.#failure ?? "no node is known to have it open yet";
  }

  get isWorking(): boolean {
    return this.isPrimary || this.#failure === undefined;
  }

  get blocksDeploy(): boolean {
    return this.#isRefused || this.#region?.mistake !== undefined;
  }

  get problem(): string | undefined {
    if (this.#overdue === 0) return this.#region?.mistake ?? this.#failure ?? this.#trapProblem;
    return `the callback of region "${this.#setup.name}" ignores its signal`;
  }

  get warning(): string | undefined {
    const usage = this.#region?.heapUsage ?? 0;
    if (usage < warningUsage) return undefined;
    return `the heap of region "${this.#setup.name}" has reached ${Math.floor(100 * usage)}% of ` +
      "its `bytes`; deploy a larger value";
  }

  get #trapProblem(): string | undefined {
    const { host, name } = this.#setup;
    const recent = this.#traps.filter((it) => host.now() - it.atMs < repeatedTraps.withinMs);
    if (recent.length < repeatedTraps.count) return undefined;
    return `the module of region "${name}" keeps trapping (${recent.at(-1)!.text}); find the ` +
      "call in the log, and check that this build wrote the heap";
  }

  #noteTrap(trap: unknown): void {
    if (trap === undefined) return;
    const latest = { atMs: this.#setup.host.now(), text: textOf(trap) };
    this.#traps = [...this.#traps, latest].slice(-repeatedTraps.count);
  }

  #adviseRun(): void {
    if (this.#hasAdvisedRun) return;
    this.#hasAdvisedRun = true;
    this.#setup.host.log.warn("region.update has undone a call into a module.", {
      memory: this.#setup.name,
      remedy: "Use region.run. An undo rewinds the module's random generator, and invalidates " +
        "the handles that JavaScript got during the call.",
    });
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#ending ??= this.#withdraw();
  }

  async #withdraw(): Promise<void> {
    const region = this.#region;
    this.#withdrawn.abort();
    region?.announceMove();
    const ended = this.#loop.then(() => region?.finalCommit);
    await raceTimeout(this.#setup.host, endingMs, ended, () => region?.close());
    this.#setup.withdrawn();
  }

  async #repeat(signal: AbortSignal): Promise<void> {
    const { host, name, open } = this.#setup;
    while (!signal.aborted) {
      let isLost = false;
      try {
        using _recovery = host.after(recoveredMs, () => this.#forgetFailures());
        await using region = await open(signal, {
          undidHeap: () => this.#adviseRun(),
          standsBy: () => void (this.#isStandingBy = true),
        });
        if (!signal.aborted) await this.#serve(region);
      } catch (error) {
        if (signal.aborted) return;
        isLost = this.#region === undefined && codeOf(error) === "memory_lost";
        this.#isRefused = this.#region === undefined && codeOf(error) === "invalid_argument";
        this.#failures++;
        const remedy = remedyOf(error);
        const failure = `cannot host region "${name}": ${textOf(error)}`;
        this.#failure = remedy === undefined ? failure : `${failure}. ${remedy}`;
        this.#log.say("warn", "Hosting a region failed; retrying.", {
          memory: name,
          ...errorFields(error),
          ...remedy !== undefined && { remedy },
        });
      } finally {
        this.#noteTrap(this.#region?.trap);
        this.#region = undefined;
        this.#isStandingBy = false;
      }
      await this.#pause(isLost, signal);
    }
  }

  /** Waits for the next attempt. A new record, as after a load, ends a loss and its pause. */
  async #pause(isLost: boolean, signal: AbortSignal): Promise<void> {
    const { host, name } = this.#setup;
    const replaced = new AbortController();
    using _listener = host.on(rolesChanged, (changed) => {
      if (isLost && changed === name) replaced.abort();
    });
    await backOff(host, pauses, this.#failures, anySignal(signal, replaced.signal));
    if (replaced.signal.aborted) this.#forgetFailures();
  }

  #forgetFailures(): void {
    this.#failures = 0;
    this.#failure = undefined;
    this.#isRefused = false;
  }

  /** Serves one term. @throws the callback's error. */
  async #serve(region: OpenRegion): Promise<void> {
    const { host, name } = this.#setup;
    this.#region = region;
    const scope = new RegistrationScope();
    const work = this.#work(region, scope);
    // Calls in flight can still commit while the callback's services drain.
    await Promise.race([work, untilAborted(region.closed)]).finally(() =>
      scope[Symbol.asyncDispose]()
    );
    await raceTimeout(host, endingMs, work, () => {
      host.log.warn("The callback of a region still runs after its region has closed.", {
        memory: name,
        remedy: "Make it return when its signal aborts.",
      });
      this.#overdue++;
      void Promise.allSettled([work]).then(() => this.#overdue--);
    });
  }

  async #work(region: OpenRegion, scope: RegistrationScope): Promise<void> {
    const { signal } = region;
    const { run } = this.#setup;
    try {
      const result = await inCleanContext(() => scope.run(() => run(region, { signal })));
      await untilAborted(signal);
      await disposerOf(result)?.();
    } catch (error) {
      // Aborted waits and refused commits are the usual way for a loop to end.
      const isAbort = error instanceof Error && error.name === "AbortError";
      if (signal.aborted && (isAbort || hasTrait(error, "closed", "lease_lost", "aborted"))) return;
      region.discard();
      throw error;
    }
  }
}
