//! The cleaner's time slices. Work is counted in estimated nanoseconds and not by a clock, so a simulation is
//! deterministic.

use flumen_model::error::Result;

/// The work between two pauses.
const SLICE_NANOS: usize = 40_000;
/// The estimated cost of a job's first and last step.
const JOB_NANOS: usize = 50;

/// The result of one step of a [`Job`].
pub(crate) enum JobStep<T> {
    /// The job continues. The step took an estimated number of nanoseconds.
    Worked(usize),
    /// The job is finished.
    Done(T),
}

/// An operation of the cleaner, done in short steps. It may be dropped at any point.
pub(crate) trait Job: Sized {
    /// The result of the operation.
    type Output;

    /// Does the next step. Must not be called again after the result or an error.
    fn step(&mut self) -> Result<JobStep<Self::Output>>;

    /// Does all steps without a pause, for tests and models.
    fn finish(mut self) -> Result<Self::Output> {
        loop {
            if let JobStep::Done(output) = self.step()? {
                return Ok(output);
            }
        }
    }
}

/// The work done since the last pause. It spans jobs, so that many small ones pause too.
#[derive(Default)]
pub(crate) struct WorkBudget {
    spent_nanos: usize,
}

impl WorkBudget {
    /// Continues a job. Returns `None` at the end of a time slice: the caller must yield, and then call
    /// again.
    pub(crate) fn run<J: Job>(&mut self, job: &mut J) -> Result<Option<J::Output>> {
        while self.spent_nanos < SLICE_NANOS {
            match job.step()? {
                JobStep::Worked(nanos) => self.spent_nanos += nanos,
                JobStep::Done(output) => {
                    self.spent_nanos += JOB_NANOS;
                    return Ok(Some(output));
                }
            }
        }
        self.spent_nanos = 0;
        Ok(None)
    }
}
