/** The names of backups: `<cluster>-<time>.backup`, with `-<schedule>` after the time if scheduled. They sort by time. */

/** The end of every such name. */
export const backupExtension = ".backup";

const timePattern = /-(\d{4})(\d\d)(\d\d)T(\d\d)(\d\d)(\d\d)Z(?:-[\da-z]+)?\.backup$/;

/** Returns the start of the names of a cluster's backups. */
export function namePrefix(cluster: string): string {
  return `${encodeURIComponent(cluster)}-`;
}

/**
 * Returns the name of a backup that starts at `time`, in ms since the epoch.
 * @param schedule tells apart the scheduled backups of clusters that have the same name.
 */
export function backupName(cluster: string, time: number, schedule?: string): string {
  const stamp = new Date(time).toISOString().replace(/[-:]|\.\d+/g, "");
  const suffix = schedule === undefined ? "" : `-${schedule}`;
  return `${namePrefix(cluster)}${stamp}${suffix}${backupExtension}`;
}

/** Returns the name of the backup that a file was saved beside, or else the file's own name. */
export function backupOf(file: string): string {
  return /^(.*?Z-[\da-z]+\.backup)\.(?:raft|[\w.-]+\.region)$/.exec(file)?.[1] ?? file;
}

/** Returns the time in a name of any cluster, or undefined for another kind of name. */
export function timeInName(name: string): number | undefined {
  const match = timePattern.exec(name);
  if (match === null) return undefined;
  const [, year, month, day, hour, minute, second] = match;
  const time = Date.parse(`${year}-${month}-${day}T${hour}:${minute}:${second}Z`);
  return Number.isNaN(time) ? undefined : time;
}

/** True if {@linkcode backupName} gives this name to a backup of the cluster. */
export function isNameOf(cluster: string, name: string, schedule?: string): boolean {
  const time = timeInName(name);
  return time !== undefined && name === backupName(cluster, time, schedule);
}
