/** The shipped alerting rules. */
import { parse } from "yaml";
import { rootPath } from "../../harness/processes.ts";

export interface Rule {
  readonly alert: string;
  readonly expr: string;
  readonly annotations: { readonly summary: string; readonly runbook: string };
}

export type Labels = Readonly<Record<string, string>>;

export const rulesPath = `${rootPath}examples/deploy/alerts.yaml`;

const groups: { rules: Rule[] }[] = parse(Deno.readTextFileSync(rulesPath)).groups;

export const rules: readonly Rule[] = groups.flatMap((it) => it.rules);

/** The metrics that any rule reads. */
export const alertedMetrics: ReadonlySet<string> = new Set(
  rules.flatMap((it) => it.expr.match(/\bmycnet_\w+/g) ?? []),
);

/** Returns the command lines in an alert's summary, as an alert with these labels has them. */
export function advisedCommands(alert: string, labels: Labels): string[] {
  const { summary } = rules.find((it) => it.alert === alert)!.annotations;
  const text = summary.replace(/\{\{ \$labels\.(\w+) \}\}/g, (_, name) => {
    if (name in labels) return labels[name];
    throw new Error(`the incident of ${alert} does not expect the label ${name} of its summary`);
  });
  return Array.from(text.matchAll(/`mycnet ([^`]+)`/g), ([, line]) => line.replaceAll("'", ""));
}
