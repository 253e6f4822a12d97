/** Runs the steps of a test whose cluster each step leaves to the next. */

/** The steps by their names. */
export type Steps<Scene> = Record<string, (scene: Scene) => Promise<void>>;

/**
 * Runs the steps in order, up to the first that fails.
 * @param report describes the cluster after a failure.
 */
export async function runSteps<Scene>(
  t: Deno.TestContext,
  steps: Steps<Scene>,
  scene: Scene,
  report: () => Promise<string>,
): Promise<void> {
  for (const [name, step] of Object.entries(steps)) {
    if (await t.step(name, () => step(scene))) continue;
    console.log(await report());
    return;
  }
}
