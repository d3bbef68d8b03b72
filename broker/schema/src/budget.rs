//! The bound on work that is not linear in what was received.

use crate::SchemaError;

/// About a fifth of a second in a release build, or 128 MB of decoded values.
const DEFAULT_STEPS: u64 = 4_000_000;

/// How many bytes one step reads, compares or keeps.
pub(crate) const BYTES_PER_STEP: usize = 32;

/// The memory of one decoded JSON value, with the spare room of the list that holds it.
pub(crate) const STEPS_PER_VALUE: usize = 4;

/// Building and dropping the message of a mismatch.
const STEPS_PER_FAILED_ATTEMPT: usize = 8;

/// Steps of work that are left. A step is about 50 ns of time or 32 bytes of memory.
///
/// Counting steps, unlike watching a clock, gives the same answer on every node and under any load.
#[derive(Debug, Clone)]
pub struct Budget {
    steps_left: u64,
}

impl Default for Budget {
    fn default() -> Self {
        Self::new(DEFAULT_STEPS)
    }
}

impl Budget {
    /// A budget of so many steps.
    pub fn new(steps: u64) -> Self {
        Self { steps_left: steps }
    }

    /// Pays for `steps`. Asking for more than is left fails and leaves nothing.
    pub fn spend(&mut self, steps: usize) -> Result<(), SchemaError> {
        let left = self.steps_left.checked_sub(steps as u64);
        self.steps_left = left.unwrap_or(0);
        left.map(drop).ok_or_else(|| {
            SchemaError::TooComplex(
                "this is too complex to process: use a simpler schema or smaller values".into(),
            )
        })
    }

    /// Pays for one step that reads, compares or keeps so many bytes.
    pub fn spend_on_bytes(&mut self, bytes: usize) -> Result<(), SchemaError> {
        self.spend(1 + bytes / BYTES_PER_STEP)
    }

    /// Does work of which the first `prepaid_steps` are paid already. Also returns all steps that it took.
    pub(crate) fn with_prepaid<Outcome>(
        &mut self,
        prepaid_steps: usize,
        work: impl FnOnce(&mut Self) -> Outcome,
    ) -> (Outcome, usize) {
        let granted = self.steps_left.saturating_add(prepaid_steps as u64);
        let mut own = Self::new(granted);
        let outcome = work(&mut own);
        self.steps_left = self.steps_left.min(own.steps_left);
        (outcome, usize::try_from(granted - own.steps_left).unwrap_or(usize::MAX))
    }

    /// Whether a value fitted one of several alternatives. Errors other than a mismatch are passed on.
    pub(crate) fn settle_attempt(&mut self, outcome: Result<(), SchemaError>) -> Result<bool, SchemaError> {
        match outcome {
            Err(SchemaError::Mismatch(text)) => {
                self.spend(STEPS_PER_FAILED_ATTEMPT + text.len() / 4).map(|()| false)
            }
            other => other.map(|()| true),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_budget_pays_to_its_last_step() {
        let mut budget = Budget::new(4);
        assert_eq!(budget.spend(1), Ok(()));
        assert_eq!(budget.spend_on_bytes(2 * BYTES_PER_STEP), Ok(()));
        assert!(matches!(budget.spend(1), Err(SchemaError::TooComplex(_))));
    }

    #[test]
    fn an_overdrawn_budget_stays_empty() {
        let mut budget = Budget::new(4);
        assert!(budget.spend(usize::MAX).is_err());
        assert!(budget.spend(1).is_err());
    }
}
