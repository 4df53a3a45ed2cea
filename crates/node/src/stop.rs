use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

/// A stop signal, shared by all its clones.
#[derive(Clone, Debug)]
pub struct Stop(watch::Sender<bool>);

impl Default for Stop {
    fn default() -> Stop {
        Stop(watch::Sender::new(false))
    }
}

impl Stop {
    /// Triggers the signal.
    pub fn stop(&self) {
        self.0.send_replace(true);
    }

    /// Whether the signal was triggered.
    pub fn is_stopped(&self) -> bool {
        *self.0.borrow()
    }

    /// Waits until the signal is triggered.
    pub async fn stopped(&self) {
        // It ends only by the value: the sender is `self`.
        let _ = self.0.subscribe().wait_for(|stopped| *stopped).await;
    }
}

/// Installs handlers for SIGTERM and SIGINT. The returned future completes at the first of these signals.
pub fn terminated() -> std::io::Result<impl Future<Output = ()> + Send + 'static> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    Ok(async move {
        tokio::select! {
            _ = terminate.recv() => tracing::info!("SIGTERM received; shutting down"),
            _ = interrupt.recv() => tracing::info!("SIGINT received; shutting down"),
        }
    })
}
