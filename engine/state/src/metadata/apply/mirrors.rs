//! The application of changes to mirrors.

use super::invalid;
use crate::metadata::{
    LinkPhase, MIRRORS_MAX, Metadata, Mirror, MirrorChange, MirrorId, MirrorLink, MirrorPhase, Outcome, Topic,
};
use flumen_model::node::features::Feature;
use flumen_model::{Code, Error, Result};
use std::sync::Arc;

impl Metadata {
    pub(super) fn change_mirrors(&mut self, change: &MirrorChange) -> Result<Outcome> {
        let mut mirrors = Vec::clone(&self.tables.mirrors);
        match change {
            MirrorChange::Create(new) => add(&mut mirrors, new)?,
            MirrorChange::Alter(id, source, options) => {
                let mirror = find(&mut mirrors, *id)?;
                mirror.source = source.clone();
                mirror.options = options.clone();
            }
            MirrorChange::Entries(id, added, removed) => {
                let entries = Arc::make_mut(&mut find(&mut mirrors, *id)?.created_entries);
                entries.extend(added);
                removed.iter().for_each(|digest| _ = entries.remove(digest));
            }
            MirrorChange::SetPhase(id, phase) => {
                let mirror = find(&mut mirrors, *id)?;
                if mirror.phase == MirrorPhase::Promoted && *phase != mirror.phase {
                    return Err(invalid(format!(
                        "mirror {} is promoted; delete it, and create a new one",
                        mirror.name
                    )));
                }
                mirror.phase = *phase;
            }
            MirrorChange::Delete(id) => {
                let name = &find(&mut mirrors, *id)?.name;
                if let Some((topic, _)) =
                    self.view().topics_of_mirror(*id).find(|(_, link)| link.phase != LinkPhase::Promoted)
                {
                    return Err(invalid(format!(
                        "topic {} is not promoted; run `flumen mirror promote {name}` first. With \
                         --accept-loss, all topics of mirror {name} are promoted as they are, and never get \
                         the records and offsets that they lack",
                        topic.name
                    )));
                }
                mirrors.retain(|mirror| mirror.id != *id);
            }
            MirrorChange::CreateTopic(create, link) => {
                find(&mut mirrors, link.mirror)?;
                return self.create_topic(create, Some(Arc::new(link.clone())));
            }
            MirrorChange::Link(id, link, settings) => {
                find(&mut mirrors, link.mirror)?;
                let topic = Topic::clone(self.topic(*id)?);
                if topic.link.as_ref().is_some_and(|old| !may_follow(old, link)) {
                    return Err(Error::new(
                        Code::Busy,
                        format!("the mirror of topic {} has just changed; retry", topic.name),
                    ));
                }
                self.check_tiering(Some(&topic), &settings.over(&topic.settings))?;
                return Ok(self.put(Topic {
                    link: Some(Arc::new(link.clone())),
                    settings: settings.over(&topic.settings),
                    ..topic
                }));
            }
        }
        let tables = self.tables_mut();
        if mirrors.iter().any(|mirror| mirror.has_options() || !mirror.created_entries.is_empty())
            || matches!(change, MirrorChange::Alter(..))
        {
            tables.features |= Feature::MirrorOptions.bit();
        }
        tables.mirrors = Arc::new(mirrors);
        tables.features |= Feature::Mirroring.bit();
        Ok(Outcome::MirrorsChanged)
    }
}

fn may_follow(old: &MirrorLink, new: &MirrorLink) -> bool {
    match old.phase {
        LinkPhase::Promoted => new.generation > old.generation,
        phase => (new.mirror, new.generation) == (old.mirror, old.generation) && new.phase >= phase,
    }
}

fn add(mirrors: &mut Vec<Mirror>, new: &Mirror) -> Result<()> {
    if mirrors.iter().any(|old| old.name == new.name || old.id == new.id) {
        return Err(invalid(format!("mirror {} already exists; choose another name", new.name)));
    }
    if mirrors.len() >= MIRRORS_MAX {
        return Err(Error::new(
            Code::LimitReached,
            format!("a cluster has at most {MIRRORS_MAX} mirrors; delete one first"),
        ));
    }
    mirrors.insert(mirrors.partition_point(|old| old.name < new.name), new.clone());
    Ok(())
}

fn find(mirrors: &mut [Mirror], id: MirrorId) -> Result<&mut Mirror> {
    mirrors.iter_mut().find(|mirror| mirror.id == id).ok_or_else(|| invalid("the mirror was deleted"))
}
