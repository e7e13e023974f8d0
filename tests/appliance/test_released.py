"""Today's system on the card of each released commit (`tests/contract`)."""

import pytest
from contract import cards
from contract.releases import HERE, RELEASES, surface

pytestmark = pytest.mark.timeout(1800)


@pytest.mark.parametrize("release", RELEASES)
def test_what_a_released_card_kept_opens_whole(card, release, tmp_path):
    facts = set(surface(release)["cards"]["card"])
    assert cards.opened(HERE / release / "card", card("pi"), tmp_path, facts) == facts
