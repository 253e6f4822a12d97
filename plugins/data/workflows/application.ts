/** The workflows' part of the application's status. */
import { textOf } from "@mycnet/protocols/text";
import type { Services } from "../../../core/contracts/services.ts";
import type { SessionCallOptions } from "../../../core/contracts/sessions.ts";
import {
  type ApplicationSource,
  type ApplicationStatus,
  troubledStates,
} from "../../shared/views/application_status.ts";
import type { Connection } from "./connection.ts";

/** Reports the runs that need attention. One unavailable workflow does not hide the others. */
export function workflowsSource(connection: Connection, services: Services): ApplicationSource {
  return {
    part: "workflows",
    async read(options) {
      const names = services.list().filter((it) => it.service.workflow).map((it) =>
        it.service.name
      );
      const all = await Promise.all(names.map((it) => readWorkflow(connection, it, options)));
      const unavailable = all.flatMap((it) => it.unavailable ?? []);
      if (unavailable.length === names.length) return { unavailable };
      return { troubledRuns: all.flatMap((it) => it.troubledRuns ?? []), unavailable };
    },
  };
}

async function readWorkflow(
  connection: Connection,
  workflow: string,
  options: SessionCallOptions,
): Promise<Partial<ApplicationStatus>> {
  try {
    const { counts } = await connection.status(workflow, options);
    const states = troubledStates.filter((state) => counts[state] > 0);
    return { troubledRuns: states.map((state) => ({ workflow, state, count: counts[state] })) };
  } catch (error) {
    return { unavailable: [{ part: "workflows", name: workflow, reason: textOf(error) }] };
  }
}
