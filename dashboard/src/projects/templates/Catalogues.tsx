import { Plus, RefreshCw, Trash2 } from "lucide-react";

import { api, useApi } from "../../api/client";
import { whyNotAdministrator } from "../../api/permissions";
import { useUser } from "../../api/session";
import type { Catalogue } from "../../api/types";
import { NameField } from "../../apps/NameField";
import { flynn, option } from "../../text/command";
import { Action } from "../../ui/Action";
import { Field, type FormValues } from "../../ui/Form";
import { Section } from "../../ui/Page";
import { Loaded } from "../../ui/States";
import { Detailed, Table } from "../../ui/Table";

type Settings = Omit<Catalogue, "templates">;

export function Catalogues() {
  const catalogues = useApi("get", "/catalogues");

  return (
    <Section
      title="Catalogues"
      description="A catalogue is a git repository with templates in Coolify's, Dokploy's or Flynn's format."
      actions={<AddCatalogue />}
    >
      <Loaded query={catalogues}>
        {(rows) => (
          <Table
            label="Catalogues"
            rows={rows}
            rowKey={(catalogue) => catalogue.name}
            columns={{
              Catalogue: ({ name }) => <strong>{name}</strong>,
              Repository: ({ url, branch }) => <Detailed detail={branch}>{url}</Detailed>,
              Templates: (catalogue) => catalogue.templates,
            }}
            actions={(catalogue) => <CatalogueActions catalogue={catalogue} />}
          />
        )}
      </Loaded>
    </Section>
  );
}

function AddCatalogue() {
  return (
    <Action
      label="Add catalogue"
      icon={Plus}
      disabledReason={whyNotAdministrator(useUser())}
      title="Add a catalogue"
      description="Flynn fetches the repository and offers its templates to all teams. A catalogue with the same name is replaced."
      submitLabel="Add catalogue"
      command={(value) => fetchCommand(readSettings(value))}
      run={(value) => fetchCatalogue(readSettings(value))}
      success="Added the catalogue."
    >
      <NameField autoFocus />
      <Field name="url" label="Git address" placeholder="https://example.com/templates.git" />
      <Field name="branch" label="Branch or tag" isRequired={false} />
    </Action>
  );
}

function CatalogueActions({ catalogue }: { catalogue: Catalogue }) {
  const reason = whyNotAdministrator(useUser());
  const { name } = catalogue;

  return (
    <>
      <Action
        icon={RefreshCw}
        disabledReason={reason}
        title={`Fetch ${name} again`}
        description="Flynn fetches the newest templates. A project changes only when you install its template again."
        submitLabel="Fetch again"
        command={() => fetchCommand(catalogue)}
        run={() => fetchCatalogue(catalogue)}
        success="Fetched the catalogue."
      />
      <Action
        icon={Trash2}
        disabledReason={reason}
        title={`Remove ${name}`}
        description="The catalogue's templates leave the list. Projects that were installed from them stay."
        submitLabel="Remove catalogue"
        isDestructive
        command={() => flynn("template", "catalogue", "remove", name)}
        run={() => api.DELETE("/catalogues/{name}", { params: { path: { name } } })}
        success="Removed the catalogue."
      />
    </>
  );
}

function readSettings(value: FormValues): Settings {
  return { name: value("name"), url: value("url").trim(), branch: value("branch").trim() };
}

function fetchCatalogue({ name, url, branch }: Settings) {
  return api.PUT("/catalogues/{name}", { params: { path: { name } }, body: { url, branch } });
}

function fetchCommand({ name, url, branch }: Settings): string {
  return flynn("template", "catalogue", "add", option("--branch", branch), name, url);
}
