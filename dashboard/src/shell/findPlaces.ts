import { APP_SETTINGS, APP_TABS, appPath, CLUSTER_TABS, PEOPLE_PLACES, PLATFORM_PLACES } from "./places";

const MAX_RESULTS = 30;

interface Place {
  path: string;
  label: string;
  /** The app or the kind of thing that the place belongs to. */
  context?: string;
  keywords?: string;
}

function pagesOf(name: string): Place[] {
  return [...APP_TABS, ...APP_SETTINGS].map((page) => ({ ...page, path: appPath({ name }, page.path), context: name }));
}

/** Returns the places that match all words of the search, the most likely one first. */
export function findPlaces(search: string, apps: string[], teams: string[], currentApp?: string): Place[] {
  const words = search.toLowerCase().split(/\s+/).filter(Boolean);
  const places: Place[] = [
    ...(currentApp ? pagesOf(currentApp) : []),
    ...PLATFORM_PLACES,
    { path: "/new", label: "New app", keywords: "create deploy" },
    { path: "/new-project", label: "New project", keywords: "create compose" },
    { path: "/templates", label: "Templates", keywords: "install software" },
    ...PEOPLE_PLACES,
    { path: "/account", label: "Account", keywords: "password second factor" },
    ...apps.map((name) => ({ path: appPath({ name }), label: name, context: "App" })),
    ...teams.map((name) => ({ path: `/teams/${name}`, label: name, context: "Team" })),
    ...(words.length > 0 ? CLUSTER_TABS.map((tab) => ({ ...tab, context: "Cluster" })) : []),
    ...(words.length > 0 ? apps.flatMap(pagesOf) : []),
  ];

  const matches = new Map<string, Place>();
  for (const place of places) {
    const text = [place.label, place.context, place.keywords].join(" ").toLowerCase();
    if (!matches.has(place.path) && words.every((word) => text.includes(word))) matches.set(place.path, place);
  }

  const exactWords = ({ label, context }: Place) =>
    words.filter((word) => word === label.toLowerCase() || word === context).length;
  return [...matches.values()].sort((a, b) => exactWords(b) - exactWords(a)).slice(0, MAX_RESULTS);
}
