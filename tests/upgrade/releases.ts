/** The releases that the current code must stay compatible with, unpacked from git history. */
import { currentRelease } from "../../plugins/shared/node/release.ts";
import { rootPath } from "../harness/processes.ts";

/** A release's number. */
export type Release = number;

/** The release that must work in one cluster with the current code. */
export const previousRelease: Release = currentRelease - 1;

/** All earlier releases, oldest first. CONTRIBUTING.md says how to add one. */
export const releases: readonly Release[] = Array.from(
  { length: previousRelease },
  (_, at) => at + 1,
);

/** Whether a release has sessions and transactions. */
export function hasSessions(release: Release): boolean {
  return release >= 3;
}

/** Whether a release has queues, workflows and backups. */
export function hasWork(release: Release): boolean {
  return release >= 4;
}

/** Whether a release has indexes, and workflows with their own number of shards. */
export function hasIndexes(release: Release): boolean {
  return release >= 5;
}

/** Whether a release has histories, partitioned types and saved regions. */
export function hasHistory(release: Release): boolean {
  return release >= 6;
}

/** Whether a release has tables, resharding, and regions and guests that outlive a stop. */
export function hasTables(release: Release): boolean {
  return release >= 7;
}

/** Whether a release has fixed lives, module fingerprints, stop records and parked consumers. */
export function hasSafeguards(release: Release): boolean {
  return release >= 8;
}

/** Whether a release has cluster-wide idempotency keys, long ids and early signals. */
export function hasKeys(release: Release): boolean {
  return release >= 10;
}

/** Looks up a release's commit in the changelog. */
function commitOf(release: Release): string {
  const page = Deno.readTextFileSync(`${rootPath}CHANGELOG.md`);
  const commit = new RegExp(`^## Release ${release}\\s+Commit \`(\\w+)`, "m").exec(page)?.[1];
  if (commit === undefined) {
    throw new Error(`CHANGELOG.md has no commit for release ${release}`);
  }
  return commit;
}

/** Returns git's id of a file or folder of a release, or undefined if the release lacks it. */
export function objectIdOf(release: Release, path: string): string | undefined {
  const args = ["rev-parse", "--verify", "--quiet", `${commitOf(release)}:${path}`];
  const { success, stdout } = new Deno.Command("git", { args, cwd: rootPath }).outputSync();
  return success ? new TextDecoder().decode(stdout).trim() : undefined;
}

/** Unpacks some files and folders of a release, or all of them, into a folder. */
export async function unpackInto(
  folder: string,
  release: Release,
  ...paths: string[]
): Promise<void> {
  const archive = `${folder}/release.tar`;
  await Deno.mkdir(folder, { recursive: true });
  await run("git", ["archive", "--output", archive, commitOf(release), ...paths], rootPath)
    .catch((cause) => {
      throw new Error(`Release ${release} cannot be unpacked; a shallow clone lacks it`, { cause });
    });
  await run("tar", ["-xf", archive], folder);
  await Deno.remove(archive);
}

async function run(program: string, args: string[], cwd: string): Promise<void> {
  const { success, stderr } = await new Deno.Command(program, { args, cwd }).output();
  if (!success) throw new Error(new TextDecoder().decode(stderr));
}
