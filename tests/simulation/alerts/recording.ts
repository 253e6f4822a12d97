/** Keeps the scrapes of a simulation, and has promtool evaluate the shipped alerts on them. */
import assert from "node:assert/strict";
import { Child, tempFolder } from "../../harness/processes.ts";
import { alertedMetrics, type Labels, rulesPath } from "./rules.ts";

export const scrapeSeconds = 30;

/** A query at the time of a scrape, and the alerts that it must return. */
interface Expectation {
  readonly expr: string;
  readonly eval_time: string;
  readonly exp_samples: readonly { labels: string; value: number }[];
}

export class Recording {
  /** The values of each series, by the number of the scrape. */
  readonly #series = new Map<string, string[]>();
  readonly #expectations: Expectation[] = [];
  #scrapes = 0;

  /** Adds one scrape of all nodes. A node that is down has no page. */
  add(pages: ReadonlyMap<string, string | undefined>): void {
    for (const [instance, page] of pages) {
      const target = `job="mycnet",instance="${instance}"`;
      this.#addSample(`up{${target}}`, page === undefined ? "0" : "1");
      for (const [, name, labels, value] of page?.matchAll(/^(\w+)(?:\{(.*)\})? (\S+)$/gm) ?? []) {
        if (!alertedMetrics.has(name)) continue;
        const own = labels ? `,${labels.replace(/(?<=^|,)job=/, "exported_job=")}` : "";
        this.#addSample(`${name}{${target}${own}}`, value);
      }
    }
    this.#scrapes++;
  }

  /** Expects that an alert with these labels fires now. */
  expectFiring(alert: string, labels: Labels): void {
    const matchers = Object.entries(labels).map(([name, value]) => `,${name}="${value}"`).join("");
    this.#expect(`ALERTS{alertstate="firing",alertname="${alert}"${matchers}}`, alert);
  }

  /** Expects that no alert is firing or pending now. */
  expectClear(): void {
    this.#expect("ALERTS");
  }

  /** Expects that no alert has fired so far. */
  expectNoneFired(): void {
    this.#expect('count_over_time(ALERTS{alertstate="firing"}[1d])');
  }

  /** Runs promtool. Call it after the simulation. */
  async check(): Promise<void> {
    assert.ok(this.#expectations.length > 0);
    const interval = `${scrapeSeconds}s`;
    const input_series = Array.from(
      this.#series,
      ([series, values]) => ({ series, values: this.#notationOf(values) }),
    );
    const tests = [{ interval, input_series, promql_expr_test: this.#expectations }];
    await using folder = await tempFolder();
    const path = `${folder.path}/recorded.yaml`;
    const file = { rule_files: [rulesPath], evaluation_interval: interval, tests };
    await Deno.writeTextFile(path, JSON.stringify(file));
    await using promtool = new Child("promtool", ["test", "rules", path]);
    const { code } = await promtool.ended();
    assert.equal(code, 0, [...promtool.stdout, ...promtool.stderr].join("\n"));
  }

  #addSample(series: string, value: string): void {
    const values = this.#series.get(series) ?? [];
    values[this.#scrapes] = value;
    this.#series.set(series, values);
  }

  #expect(selector: string, alert?: string): void {
    this.#expectations.push({
      expr: `group by (alertname) (${selector})`,
      eval_time: `${(this.#scrapes - 1) * scrapeSeconds}s`,
      exp_samples: alert === undefined ? [] : [{ labels: `{alertname="${alert}"}`, value: 1 }],
    });
  }

  /** Marks a series as stale in the first scrape that lacks it, as Prometheus does. */
  #notationOf(values: readonly string[]): string {
    const sampleAt = (at: number) => values[at] ?? (values[at - 1] === undefined ? "_" : "stale");
    return Array.from({ length: this.#scrapes }, (_, at) => sampleAt(at)).join(" ");
  }
}
