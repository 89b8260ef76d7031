//! The steps, and the data that the app must have after each of them.

use std::collections::BTreeMap;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Engine {
    Postgres,
    Mysql,
}

pub(super) const ENGINES: [Engine; 2] = [Engine::Postgres, Engine::Mysql];

impl Engine {
    pub(super) fn provider(self) -> &'static str {
        match self {
            Self::Postgres => "postgres",
            Self::Mysql => "mysql",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    BackUp,
    NoteTime,
    RestoreCopy(Engine),
    RestoreTime(Engine),
    RestoreVolume,
    RestoreApp,
    Clone(Engine),
    Move(Engine),
    Promote(Engine),
    /// Another app attaches the main PostgreSQL database, or detaches it.
    Share,
    Rename,
    Delete,
    Undelete,
    Drain,
    PowerCut,
}

/// Returns each step once.
pub(super) fn round(engine: Engine) -> Vec<Step> {
    vec![
        Step::BackUp,
        Step::NoteTime,
        Step::RestoreCopy(engine),
        Step::RestoreTime(engine),
        Step::RestoreVolume,
        Step::RestoreApp,
        Step::Clone(engine),
        Step::Move(engine),
        Step::Promote(engine),
        Step::Share,
        Step::Rename,
        Step::Delete,
        Step::Undelete,
        Step::Drain,
        Step::PowerCut,
    ]
}

/// The numbers of the steps that have written a row or a file.
pub(super) type Numbers = Vec<usize>;

#[derive(Clone, Debug, Default)]
pub(super) struct Database {
    /// The id of the resource.
    pub(super) id: String,
    pub(super) rows: Numbers,
    /// The rows of its newest copy in the bucket.
    pub(super) saved_rows: Option<Numbers>,
    /// A past second, with the rows that the database had then.
    pub(super) moment: Option<(String, Numbers)>,
}

/// The app as the newest backup has it.
#[derive(Clone, Debug)]
pub(super) struct SavedApp {
    pub(super) name: String,
    pub(super) rows: BTreeMap<Engine, Numbers>,
    pub(super) files: Numbers,
}

#[derive(Debug, Default)]
pub(super) struct Model {
    pub(super) name: String,
    pub(super) is_deleted: bool,
    pub(super) main: BTreeMap<Engine, Database>,
    /// For each engine, one more attached database: a clone, or the former main one.
    pub(super) spare: BTreeMap<Engine, Database>,
    /// The id of the database that the other app has attached.
    pub(super) shared: Option<String>,
    pub(super) files: Numbers,
    /// The files in the newest copy of the present volume.
    pub(super) saved_files: Option<Numbers>,
    pub(super) saved_app: Option<SavedApp>,
}

impl Model {
    pub(super) fn allows(&self, step: Step) -> bool {
        match step {
            Step::BackUp | Step::Drain | Step::PowerCut => true,
            Step::Undelete => self.is_deleted,
            _ if self.is_deleted => false,
            Step::RestoreCopy(engine) => self.main[&engine].saved_rows.is_some(),
            Step::RestoreTime(engine) => self.main[&engine].moment.is_some(),
            Step::RestoreVolume => self.saved_files.is_some(),
            Step::RestoreApp => self.saved_app.is_some(),
            Step::Promote(engine) => self.spare.contains_key(&engine),
            Step::NoteTime | Step::Clone(_) | Step::Move(_) | Step::Share | Step::Rename | Step::Delete => true,
        }
    }

    /// A backup leaves a deleted app out, so its earlier copies remain the newest ones.
    pub(super) fn back_up(&mut self) {
        self.saved_app = None;
        if self.is_deleted {
            return;
        }

        for database in self.main.values_mut().chain(self.spare.values_mut()) {
            database.saved_rows = Some(database.rows.clone());
        }
        self.saved_files = Some(self.files.clone());
        let rows = self.main.iter().map(|(engine, database)| (*engine, database.rows.clone())).collect();
        self.saved_app = Some(SavedApp { name: self.name.clone(), rows, files: self.files.clone() });
    }

    pub(super) fn note_time(&mut self, time: &str) {
        for database in self.main.values_mut().chain(self.spare.values_mut()) {
            database.moment = Some((time.to_owned(), database.rows.clone()));
        }
    }

    /// Makes this database the main one, and keeps the former one as the spare.
    pub(super) fn switch_to(&mut self, engine: Engine, database: Database) {
        let former = self.main.insert(engine, database).expect("the app has a database of each engine");
        self.spare.insert(engine, former);
    }

    pub(super) fn shared_rows(&self) -> Option<&Numbers> {
        let id = self.shared.as_ref()?;
        let mut databases = self.main.values().chain(self.spare.values());
        databases.find(|database| database.id == *id).map(|database| &database.rows)
    }
}
