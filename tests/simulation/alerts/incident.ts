/** The course of a staged incident: its alert fires, the advice finds the cause, and it clears. */
import assert from "node:assert/strict";
import { advisedCommands, type Labels } from "./rules.ts";
import type { Site } from "./site.ts";

/** Stages the incident of one alert. */
export type IncidentScript = (site: Site, incident: Incident) => Promise<void>;

export interface Firing {
  /** The minutes from now until the alert must fire. */
  readonly after: number;
  readonly labels?: Labels;
  /** What each command of the alert's summary must print, except those that are remedies. */
  readonly shows: readonly RegExp[];
  /** The node that runs those commands. */
  readonly on?: string;
  /** Fills in `<id>` in those commands. */
  readonly id?: string;
}

const isRemedy = (line: string) => /^(cron run|restore) /.test(line);

export class Incident {
  phase: "staged" | "fired" | "cleared" = "staged";

  constructor(readonly site: Site, readonly alert: string) {}

  /** Expects the alert, and follows its advice. */
  async fires({ after, labels = {}, shows, on, id = "" }: Firing): Promise<void> {
    const { site, alert } = this;
    site.recording.expectNoneFired();
    await site.wait(after);
    site.recording.expectFiring(alert, labels);
    const lines = advisedCommands(alert, labels).filter((it) => !isRemedy(it));
    assert.equal(shows.length, lines.length, `the advice is: ${lines.join("; ")}`);
    for (const [at, line] of lines.entries()) {
      const complete = line.replace("<id>", id).replace(/^top$/, "top --once");
      assert.match(await site.mycnet(complete, on), shows[at]);
    }
    this.phase = "fired";
  }

  /** Expects that this and all other alerts are gone after so many minutes. */
  async clears(minutes: number): Promise<void> {
    assert.equal(this.phase, "fired");
    await this.site.wait(minutes);
    this.site.recording.expectClear();
    this.phase = "cleared";
  }
}
