import Synchronization

/// Tells the first caller from the others, whatever their threads.
final class Once: Sendable {
    private let isClaimed = Atomic<Bool>(false)

    func claim() -> Bool { !isClaimed.exchange(true, ordering: .acquiringAndReleasing) }
}
