-- A view that gives Chinwag one row per finished stay, without names or exact dates. PostgreSQL and MariaDB both accept it.
-- The database's administrator creates it once, and grants a reading account SELECT on this view only.
CREATE VIEW finished_stays AS
SELECT
    admissions.patient_id,
    EXTRACT(YEAR FROM admissions.admitted) - EXTRACT(YEAR FROM patients.born) AS age,
    patients.sex,
    admissions.ward,
    (SELECT MAX(results.value) FROM results WHERE results.admission_id = admissions.id AND results.test = 'creatinine') AS creatinine,
    CASE
        WHEN EXISTS (
            SELECT 1 FROM admissions AS later
            WHERE later.patient_id = admissions.patient_id
                AND later.admitted > admissions.discharged
                AND later.admitted <= admissions.discharged + INTERVAL '30' DAY
        ) THEN 'yes'
        ELSE 'no'
    END AS readmitted
FROM admissions
JOIN patients ON patients.id = admissions.patient_id
-- The outcome is known only after 30 days. Leaving out newer stays means that a row never changes once it is in the view.
WHERE admissions.discharged < CURRENT_DATE - INTERVAL '30' DAY
ORDER BY admissions.id;
