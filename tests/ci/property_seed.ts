/** Preloaded into property tests: seeds fast-check, so that a commit passes or fails repeatably. */
import fc from "fast-check";

const seed = Deno.env.get("MYCNET_PROPERTY_SEED") || "1";
if (seed !== "random") {
  if (!/^-?\d+$/.test(seed)) {
    throw new Error(`MYCNET_PROPERTY_SEED: must be an integer or "random", got "${seed}"`);
  }
  fc.configureGlobal({ seed: Number(seed) });
}
