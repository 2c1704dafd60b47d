"""What a site keeps on record: its ledger, approved studies, history of decisions and audit log."""
