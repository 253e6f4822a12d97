/** Changing the shards of a session type or a table. */

/** The options of `Sessions.reshard`. A setting that is left out stays as it is. */
export interface ReshardOptions {
  /** The new number of shards, from 1 to 1,024. */
  readonly shards?: number | undefined;
  /** Whether keys are placed by their partition. */
  readonly partitioned?: boolean | undefined;
  /** Gives up the recorded changes. A type that keeps a history is refused without it. */
  readonly dropHistory?: boolean | undefined;
  /** Only checks and estimates. */
  readonly dryRun?: boolean | undefined;
  /** Cancels it, unless it has switched to the new shards. */
  readonly signal?: AbortSignal | undefined;
  /** Called at the start of each phase, and after each copied page. */
  readonly onProgress?: ((report: ReshardReport) => void) | undefined;
}

/** How a type places its keys. */
export interface SessionLayout {
  /** The number of shards. */
  readonly shards: number;
  /** True if keys are placed by their partition. */
  readonly partitioned: boolean;
}

/** The progress or the result of a resharding. */
export interface ReshardReport {
  /**
   * The type serves while it is `checked` and `preparing`, and again from `indexing`. It is
   * `unchanged` if it has the wanted layout already.
   */
  readonly phase:
    | "unchanged"
    | "checked"
    | "preparing"
    | "closing"
    | "copying"
    | "switching"
    | "indexing"
    | "done";
  /** The layout before. */
  readonly from: SessionLayout;
  /** The layout afterwards. */
  readonly to: SessionLayout;
  /** The number of sessions at the time of the check. */
  readonly sessions: number;
  /** The size of one copy of the type at that time. */
  readonly bytes: number;
  /** How long the type will probably not serve, in ms. */
  readonly estimatedPauseMs: number;
  /** The number of sessions that have been copied. */
  readonly copiedSessions: number;
  /** How long the type did not serve, in ms. Set from `indexing` on. */
  readonly pauseMs?: number | undefined;
}
