/** Words several problems as one reason of a health report. */

const maxNamedProblems = 5;

/** Joins the first problems, since health has one reason for a plugin. */
export function joinProblems(problems: readonly string[]): string {
  const named = problems.slice(0, maxNamedProblems).join("; ");
  const others = problems.length - maxNamedProblems;
  return others > 0 ? `${named}; and ${others} more` : named;
}
