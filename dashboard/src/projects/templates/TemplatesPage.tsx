import { SearchX } from "lucide-react";
import { Link } from "react-router";

import { useApi } from "../../api/client";
import type { Template } from "../../api/types";
import { plural } from "../../text/format";
import { PageHeading } from "../../ui/Page";
import { SearchBox } from "../../ui/SearchBox";
import { Empty, Loaded } from "../../ui/States";
import { Table } from "../../ui/Table";
import { useParameter } from "../../ui/useParameter";
import { Catalogues } from "./Catalogues";

export function TemplatesPage() {
  const templates = useApi("get", "/templates");

  return (
    <>
      <PageHeading title="Templates" description="Install software from a catalogue as a project." />
      <div className="card stack">
        <Loaded query={templates}>{(rows) => <TemplateList templates={rows} />}</Loaded>
      </div>
      <Catalogues />
    </>
  );
}

function TemplateList({ templates }: { templates: Template[] }) {
  const [search, setSearch] = useParameter("search");
  const matches = findTemplates(templates, search);
  return (
    <>
      <div className="toolbar">
        <SearchBox label="Search templates" value={search} onChange={setSearch} />
        <span className="hint" role="status">
          {plural(matches.length, "template")}
        </span>
      </div>
      {/* Each search starts with one page of rows again, so that typing stays fast. */}
      <Table
        key={search}
        label="Templates"
        rows={matches}
        rowKey={fullName}
        empty={<Empty icon={SearchX} title="No template matches your search" />}
        columns={{
          Template: ({ name }) => <strong>{name}</strong>,
          Description: (template) => template.description,
          Catalogue: (template) => template.catalogue,
        }}
        actions={(template) => (
          <Link
            className="button"
            to={`/templates/install?template=${encodeURIComponent(fullName(template))}`}
            aria-label={`Install ${fullName(template)}`}
          >
            Install
          </Link>
        )}
      />
    </>
  );
}

function fullName({ catalogue, name }: Template): string {
  return `${catalogue}/${name}`;
}

/** Returns the templates that match all words of the search. Those that match by their name come first. */
function findTemplates(templates: Template[], search: string): Template[] {
  const words = search.toLowerCase().split(/\s+/).filter(Boolean);
  const byName = [];
  const others = [];
  for (const template of templates) {
    if (hasAllWords(template.name, words)) byName.push(template);
    else if (hasAllWords(`${fullName(template)} ${template.description}`, words)) others.push(template);
  }
  return [...byName, ...others];
}

function hasAllWords(text: string, words: string[]): boolean {
  return words.every((word) => text.toLowerCase().includes(word));
}
