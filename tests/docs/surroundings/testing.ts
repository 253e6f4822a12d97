/** The surroundings of the excerpts in docs/guides/testing.md. */
import type { Simulation } from "@mycnet/runtime/simulation";

export declare const sim: Simulation;
