-- One row for each patient with type 2 diabetes, diagnosed in 2020.
SELECT
    2020 - p.year_of_birth AS age,
    CASE p.gender_concept_id WHEN 8507 THEN 'male' WHEN 8532 THEN 'female' END AS sex,
    c.condition_start_date AS diagnosed,
    c.condition_source_value AS clinic,
    m.value_as_number AS hba1c,
    CASE WHEN d.death_date IS NULL THEN 0 ELSE 1 END AS died
FROM person p
JOIN condition_occurrence c ON c.person_id = p.person_id AND c.condition_concept_id = 201826
LEFT JOIN measurement m ON m.person_id = p.person_id AND m.measurement_concept_id = 3004410
LEFT JOIN death d ON d.person_id = p.person_id
ORDER BY p.person_id
