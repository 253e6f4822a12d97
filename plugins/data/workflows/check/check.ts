/**
 * Implements `checkWorkflows`: finds out before a deploy what new code would do to existing runs.
 *
 * Each unfinished run of a backup is replayed in a dry run, which executes no step, with the checks
 * that a host would apply. A step that the new code adds has no stored result, so it gets a made-up
 * one, a placeholder (../run/dry_run.ts). A finding says that the run would block, fail or run a
 * new step.
 */
import {
  type BackupSource,
  checkWorkflow,
  type Host,
  invalidOption,
  rejectionEventsFired,
  type WorkflowCode,
  type WorkflowFinding,
} from "../../../../core/mod.ts";
import { backupFileOf } from "../../../shared/backup/source.ts";
import { hasBegun, isSetAside, needsUndo, type StepRecord } from "../state/records.ts";
import { inputOf, readInput } from "../state/sent_values.ts";
import { wrapGlobals } from "../run/body_globals.ts";
import { hasEffects, literalsOf, unsafeChange } from "../run/changes.ts";
import { anyValue, DryRun, type Pause } from "../run/dry_run.ts";
import { endingOf } from "../run/ending.ts";
import { hideBodyRejections } from "../run/rejections.ts";
import { RenameGuard } from "../run/renames.ts";
import { type Version, versionFrom } from "../run/task.ts";
import { type BackupRun, unfinishedRuns } from "./backup_runs.ts";

type Versions = ReadonlyMap<number, Version>;
type Verdict = Pick<WorkflowFinding, "outcome" | "reason">;

/** The most added steps that are followed in one run. A loop on a placeholder may not end. */
const maxAddedSteps = 1000;
/** The most steps that a reason names. */
const maxNamedSteps = 10;

/** See `checkWorkflows`. */
export async function* checkRuns(
  host: Host,
  backup: BackupSource,
  code: readonly WorkflowCode[],
): AsyncGenerator<WorkflowFinding> {
  using _hiding = hideBodyRejections();
  wrapGlobals();
  const workflows = versionsOf(code);
  const file = backupFileOf(host, "checkWorkflows", backup);
  for await (const run of unfinishedRuns(host, file, new Set(workflows.keys()))) {
    const { workflow, record, record: { id, version } } = run;
    // No host would replay these.
    if (record.ending?.isSettled || record.hasLostSteps || isSetAside(record)) continue;
    const verdict = await checkRun(run, workflows.get(workflow)!, () => host.barrier());
    if (verdict !== undefined) yield { workflow, id, version, ...verdict };
  }
}

function versionsOf(code: readonly WorkflowCode[]): Map<string, Versions> {
  const isPair = (it: unknown): boolean => {
    const [_definition, body] = Array.isArray(it) ? it : [];
    return typeof body === "function";
  };
  if (!Array.isArray(code) || code.length === 0 || !code.every(isPair)) {
    throw invalidOption("checkWorkflows", "the code must be a list of [definition, body] pairs");
  }
  const workflows = new Map<string, Map<number, Version>>();
  for (const [definition, body] of code) {
    checkWorkflow("checkWorkflows", definition);
    const { name, workflow: { version } } = definition;
    const versions = workflows.getOrInsertComputed(name, () => new Map());
    if (versions.has(version)) {
      throw invalidOption("checkWorkflows", `version ${version} of "${name}" is listed twice`);
    }
    versions.set(version, { definition, body, countLiterals: literalsOf(body) });
  }
  return workflows;
}

/** Returns what the new code would do to a run, or undefined if the run would simply go on. */
async function checkRun(
  run: BackupRun,
  versions: Versions,
  pause: Pause,
): Promise<Verdict | undefined> {
  const { workflow: name, record, steps } = run;
  const dry = dryRunOf(run, versions, pause);
  if (!(dry instanceof DryRun)) return dry;
  const { replay } = dry;
  await dry.start();
  const change = unsafeChange(replay, record, steps);
  if (change !== undefined) return blockedVerdict(change);
  // Only an end before the first placeholder counts, since a placeholder may cause a later one.
  const end = record.ending ? undefined : replay.end;
  if (end !== undefined) await rejectionEventsFired({ barrier: pause });
  const added = await followAdditions(dry, new RenameGuard(dry, replay, pause));
  if (replay.mismatch !== undefined) return blockedVerdict(replay.mismatch);
  const { ending, bug } = end === undefined ? {} : endingOf({ name, versions }, replay, end);
  if (bug !== undefined) return blockedVerdict(bug);
  if (ending?.error) return { outcome: "fails", reason: `it would fail: ${ending.error.message}` };
  return added.length > 0 ? { outcome: "runsNewStep", reason: describeAdded(added) } : undefined;
}

/** Returns a run's replay by the new code, or a verdict if that code cannot begin it. */
function dryRunOf(
  { workflow: name, record, steps, takenAt }: BackupRun,
  versions: Versions,
  pause: Pause,
): DryRun | Verdict {
  // A run that has not begun may move up to the next version that the code has.
  const number = hasBegun(record, steps) ? record.version : versionFrom(versions, record.version);
  const version = versions.get(number ?? record.version);
  if (version === undefined) return blockedVerdict(`the code has no version ${record.version}`);
  const input = readInput(version.definition, record);
  const isUnreadable = typeof input === "string";
  if (isUnreadable) return blockedVerdict(input);
  const parsed = { ...record, ...inputOf(input) };
  const stored = { workflow: { name }, store: { time: takenAt }, record: parsed, steps };
  return new DryRun(stored, version, pause);
}

/** Leads the body past the steps that a deploy has added, and returns new steps with effects. */
async function followAdditions(dry: DryRun, guard: RenameGuard): Promise<StepRecord[]> {
  const { replay, record } = dry;
  const needingPlaceholder: StepRecord[] = [];
  const newWithEffects: StepRecord[] = [];
  for (let count = 0; count < maxAddedSteps; count++) {
    await guard.review();
    if (replay.mismatch !== undefined) return newWithEffects;
    // A run that is ending starts new steps only on its way to a step that it must undo.
    const startsSteps = !record.ending || replay.unreached.values().some(needsUndo);
    if (!startsSteps) return newWithEffects;
    const knownSteps = dry.steps.length;
    for (const step of dry.takeOpenedSteps()) {
      const isNew = step.index >= knownSteps;
      if (isNew && hasEffects(step)) newWithEffects.push(step);
      if (step.change === "added") needingPlaceholder.push(step);
    }
    const next = needingPlaceholder.shift();
    if (next === undefined || replay.end !== undefined) break;
    await dry.assume(next, anyValue());
  }
  await guard.reviewUndos();
  return newWithEffects;
}

function blockedVerdict(reason: string): Verdict {
  return { outcome: "blocks", reason };
}

function describeAdded(steps: readonly StepRecord[]): string {
  const names = steps.slice(0, maxNamedSteps).map((it) => JSON.stringify(it.name));
  const rest = steps.length > maxNamedSteps ? ` and ${steps.length - maxNamedSteps} more` : "";
  return `it would run ${names.join(", ")}${rest}`;
}
