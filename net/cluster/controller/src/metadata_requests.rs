//! Handlers for the requests that create, change and delete topics, or otherwise use the metadata Raft group.

use crate::ControllerService;
use crate::complete_copies::check_disowning;
use flumen_engine::metadata::Command;
use flumen_io::IoBackend;
use flumen_model::{ProducerId, Result};
use flumen_rpc::{
    AlterTopic, ChangeMetadata, ChangeSecurity, CreateTopic, DeleteTopic, GrowTopic, MetadataVersion,
    NewProducer, SecurityChanged,
};
use std::rc::Rc;

impl<B: IoBackend> ControllerService<B> {
    /// Handles [`CreateTopic`].
    pub async fn create_topic(self: Rc<Self>, request: CreateTopic) -> Result<()> {
        let settings = request.settings.iter().map(|(key, value)| (key.as_str(), value.as_str()));
        match request.validate_only {
            true => self.controller()?.validate_new_topic(
                &request.name,
                request.partitions,
                request.replicas,
                settings,
            ),
            false => self
                .controller()?
                .create_topic(&request.name, request.partitions, request.replicas, settings)
                .await
                .map(|_| ()),
        }
    }

    /// Handles [`GrowTopic`].
    pub async fn grow_topic(self: Rc<Self>, request: GrowTopic) -> Result<()> {
        self.controller()?.add_partitions(&request.name, request.partitions, request.validate_only).await
    }

    /// Handles [`AlterTopic`].
    pub async fn alter_topic(self: Rc<Self>, request: AlterTopic) -> Result<()> {
        self.controller()?
            .change_topic(&request.name, &request.changes, request.replace, request.validate_only)
            .await
    }

    /// Handles [`DeleteTopic`].
    pub async fn delete_topic(self: Rc<Self>, request: DeleteTopic) -> Result<()> {
        self.controller()?.delete_topic(&request.0).await
    }

    /// Handles [`NewProducer`].
    pub async fn new_producer(self: Rc<Self>, _: NewProducer) -> Result<ProducerId> {
        self.controller()?.allocate_producer_id().await
    }

    /// Handles [`ChangeMetadata`].
    pub async fn change_metadata(self: Rc<Self>, request: ChangeMetadata) -> Result<()> {
        if matches!(*request.0, Command::Drive(_) | Command::ReplaceNode(_) | Command::RenewReplica { .. }) {
            let metadata = &self.controller()?.metadata;
            let view = metadata.read(|metadata| metadata.validate(&request.0).map(|_| metadata.view()))??;
            check_disowning(&*self.router()?, &view, &request.0).await?;
        }
        match &*request.0 {
            // Needs a check of all nodes: one that cannot read the new format would stop.
            Command::FinalizeFeatures { features } => self.finalize(*features).await,
            command @ (Command::Topology(_) | Command::SetNodeState { .. }) => {
                self.change_topology(command).await
            }
            Command::DeleteTopic { topic } => self.controller()?.delete_topic_by_id(*topic).await,
            Command::Security(change) => self.controller()?.change_security(change.clone()).await.map(|_| ()),
            Command::Shards(change) => self.controller()?.change_shards(change.clone()).await,
            command @ (Command::Settings(_) | Command::Tiering(_) | Command::Drive(_)) => {
                self.controller()?.commit_and_wait(command).await.map(drop)
            }
            command => self.controller()?.commit(command).await.map(|_| ()),
        }
    }

    /// Handles [`ChangeSecurity`].
    pub async fn change_security(self: Rc<Self>, request: ChangeSecurity) -> Result<SecurityChanged> {
        Ok(SecurityChanged { deleted_acls: self.controller()?.change_security(request.0).await? })
    }

    /// Handles [`MetadataVersion`].
    pub async fn metadata_version(self: Rc<Self>, _: MetadataVersion) -> Result<u64> {
        self.controller()?.latest_metadata_version().await
    }
}
