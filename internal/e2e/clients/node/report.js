// What the applications share; see applicationSpec.
import { readFileSync, writeSync } from "node:fs";

/** @type {(kind: string, text: unknown) => number} */
export const report = (kind, text) => writeSync(3, `${kind} ${text}\n`);

/** @param {string} name of a package, which need not export its package.json */
export function reportVersion(name) {
  const file = new URL(`node_modules/${name}/package.json`, import.meta.url);
  report("version", JSON.parse(readFileSync(file, "utf8")).version);
}
