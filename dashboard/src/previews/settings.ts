import type { PreviewData, PreviewSettings } from "../api/types";
import { splitList } from "../text/format";
import type { FormValues } from "../ui/Form";

export const DEFAULT_SETTINGS: PreviewSettings = {
  max: 5,
  days: 7,
  sleep: "15m",
  data: "empty",
  mask: "",
  data_for_forks: false,
  inherit: [],
  schedules: false,
  domain: "",
};

export const DATA_NAMES: Record<PreviewData, string> = {
  empty: "Empty",
  masked: "Masked copy",
  unmasked: "Unmasked copy",
};

export function readSettings(value: FormValues): PreviewSettings {
  return {
    max: Number(value("max")),
    days: Number(value("days")),
    sleep: value("sleep").trim(),
    data: value("data") as PreviewData,
    mask: value("mask"),
    data_for_forks: value("data_for_forks") !== "",
    inherit: splitList(value("inherit")),
    schedules: value("schedules") !== "",
    domain: value("domain").trim(),
  };
}

/** Returns the arguments of `flynn preview on`. */
export function settingsArguments({ mask, ...others }: PreviewSettings): string[] {
  const words = Object.entries(others).map(([name, value]) => `${name}=${String(value)}`);
  // Even an empty `mask=` implies `data=masked`.
  return mask ? [...words, `mask=${mask}`] : words;
}
