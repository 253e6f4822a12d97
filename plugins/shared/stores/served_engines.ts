/** How an engine's plugin asks the stores plugin to serve its stores on the admin endpoint. */
import { type Slot, slot, type StoreEngine, type StoreTier } from "../../../core/mod.ts";

/** The engine behind the admin routes of one tier. */
export interface ServedStoreEngine {
  readonly tier: StoreTier;
  readonly engine: StoreEngine;
  /** Aborts when the engine's plugin stops, which ends the watches on it. */
  readonly signal: AbortSignal;
}

/** The routes under `/api/v1/stores/<tier>` exist while this slot holds an engine of that tier. */
export const servedStoreEngines: Slot<ServedStoreEngine> = slot("mycnet.stores.engines");
