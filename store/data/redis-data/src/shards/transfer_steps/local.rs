//! Exports a dataset that belongs to no shard, such as a restored one.

use crate::databases::entry::UnixMs;
use crate::dataset::Dataset;
use crate::transfer::{Pass, Read, Target, TransferResponse, Values};
use quorate_types::GroupId;

/// Reads the pages of such an export. They have all values, with absolute times.
pub struct LocalExport {
    read: Read,
    has_passed: bool,
}

/// The export has ended, because too many keys have changed. It must begin again.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ExportLost;

impl LocalExport {
    /// Ends any earlier export of `dataset`.
    pub fn begin(dataset: &mut Dataset) -> LocalExport {
        dataset.keep_export_to(None);
        let target = Target { has_leader: true, is_sharded: false };
        LocalExport {
            read: Read {
                to: GroupId(0),
                target,
                first_database: 0,
                pass: Pass::Copy,
                page: 0,
                token: 0,
            },
            has_passed: false,
        }
    }

    /// The next page of a pass, or `None` at its end. The call after that begins another pass.
    ///
    /// # Errors
    /// [`ExportLost`], but only if the dataset changes.
    pub fn read(
        &mut self,
        dataset: &mut Dataset,
        pass: Pass,
    ) -> Result<Option<Values>, ExportLost> {
        if std::mem::take(&mut self.has_passed) {
            return Ok(None);
        }
        let epoch = UnixMs(dataset.ahead_ms().saturating_neg());
        let TransferResponse::Page(page) = dataset.export(epoch, 0, &Read { pass, ..self.read })
        else {
            return Err(ExportLost);
        };
        self.read.page += 1;
        self.has_passed = page.counts.is_some();
        Ok(Some(Values { is_absolute: true, ..page.values }))
    }
}
